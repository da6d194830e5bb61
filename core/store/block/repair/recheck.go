package repair

import (
	"context"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/store/block/local"
	"granary/core/store/block/transfer"
)

// surveyGap records that the ranks in the repair queue may not reflect all files of a node.
type surveyGap struct {
	node rt.NodeID
	// hadFailedDisk is set if the cause was a failed disk. Otherwise the node was offline or still adopting files.
	hadFailedDisk bool
	at            time.Duration // the latest survey with this gap, on the Env.Now clock
}

// surveyGaps is the set of gaps since all stalled blocks were last surveyed. It is safe for concurrent use.
type surveyGaps struct {
	env  rt.Env
	lock rt.Locker
	list []surveyGap
}

// newSurveyGaps returns a set that contains this node, because any rank may date from before its start.
func newSurveyGaps(env rt.Env) *surveyGaps {
	return &surveyGaps{env: env, lock: env.NewLock(), list: []surveyGap{{node: env.Self()}}}
}

func (g *surveyGaps) addGap(gap surveyGap) {
	gap.at = g.env.Now()
	g.lock.Lock()
	defer g.lock.Unlock()
	isSame := func(old surveyGap) bool { return old.node == gap.node && old.hadFailedDisk == gap.hadFailedDisk }
	g.list = append(slices.DeleteFunc(g.list, isSame), gap)
}

// forgetUpTo drops the gaps up to a time from which no stalled block has kept its rank.
func (g *surveyGaps) forgetUpTo(t time.Duration) {
	g.lock.Lock()
	defer g.lock.Unlock()
	g.list = slices.DeleteFunc(g.list, func(gap surveyGap) bool { return gap.at <= t })
}

// IsRechecking reports whether the blocks that count as unavailable may be intact, because a node or a disk has
// returned since they were surveyed, or a node is still recording the files of such a disk. It does not block.
func (s *Service) IsRechecking() bool {
	s.gaps.lock.Lock()
	gaps := slices.Clone(s.gaps.list)
	s.gaps.lock.Unlock()
	return slices.ContainsFunc(gaps, func(gap surveyGap) bool {
		isDiskStillAway := gap.hadFailedDisk && s.hasFailedDisk(gap.node)
		return s.isOnline(gap.node) && !isDiskStillAway
	})
}

func (s *Service) isOnline(node rt.NodeID) bool {
	return node == s.env.Self() || s.endpoint.Connected(node)
}

// recordAbsences adds a gap for each node that is offline or has a failed disk.
func (s *Service) recordAbsences() {
	for _, node := range s.topology.DataHolders() {
		if !s.isOnline(node) {
			s.gaps.addGap(surveyGap{node: node})
		} else if s.hasFailedDisk(node) {
			s.gaps.addGap(surveyGap{node: node, hadFailedDisk: true})
		}
	}
}

// queryPresence is Fetcher.QueryPresence for a survey, whose gaps it records.
func (s *Service) queryPresence(ctx context.Context, page []local.Hash,
	batches []transfer.ReplicaBatch) ([]transfer.PresenceResponse, error) {
	answers, err := s.fetcher.QueryPresence(ctx, page, batches, false)
	for i, answer := range answers {
		if answer.Adopting {
			s.gaps.addGap(surveyGap{node: batches[i].Node})
		}
	}
	return answers, err
}
