package campaign

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"granary/sim/fault"
)

const (
	// congestionStream is the random stream of drawCongestion. Any number would do; this one left the plans of the
	// fixed seeds unchanged when the fault was introduced.
	congestionStream = 27940
	// congestionInterval is the mean number of plans with faults per plan with congestion.
	congestionInterval = 5
)

// congestionDelays are the extra times per record. Without a delay, only the nodes' reaction to the report is tested.
// The longest is a seek of a hard disk.
var congestionDelays = []time.Duration{0, time.Millisecond, 4 * time.Millisecond, 12 * time.Millisecond}

// drawCongestion adds congestion to some of the plans that have other faults. A node gets two periods on average,
// so that quorums begin and cease to need a congested replica while requests are in progress.
func (p *Plan) drawCongestion(r *rand.Rand, o Options) {
	isDrawn := r.IntN(congestionInterval) == 0 && !o.NoCongestion
	isWanted := isDrawn || slices.Contains(o.Always, fault.Congestion)
	if !isWanted || len(p.Faults) == 0 || slices.Contains(scriptedTopics, p.Config.Topic) {
		return
	}

	p.Config.MailSlowCommits = p.Config.Mail

	byTime := func(a, b fault.Event) int { return cmp.Compare(a.At, b.At) }
	upTo := func(d time.Duration) time.Duration { return 1 + time.Duration(r.Int64N(int64(d)+1)) }
	lastFault := slices.MaxFunc(p.Faults, byTime).At
	delay := pick(r, congestionDelays)
	for range 2 * len(p.Config.Nodes) {
		p.Faults = append(p.Faults, fault.Event{
			At:     upTo(lastFault * 3 / 4),
			Kind:   fault.Congestion,
			On:     pick(r, p.Config.Nodes),
			For:    upTo(lastFault),
			Amount: int64(delay),
		})
	}
	slices.SortStableFunc(p.Faults, byTime)
}
