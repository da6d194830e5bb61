package block

import (
	"context"
	"slices"

	"granary/core/lib/kv"
)

// OwnerChecker reports which of the references belong to an owner that nothing uses at present, such as an interrupted
// upload or a deleted object. It must report false if it cannot tell.
type OwnerChecker func(ctx context.Context, refs []Ref) (unused []bool)

// SetOwnerChecker sets the function that keeps the blocks of unused owners from being reported as missing or lost. It
// must be called before Start. Without one, every owner counts as used.
//
// An interrupted upload usually leaves blocks with too few fragments, and their references stay until they are
// garbage collected a day later.
func (s *Store) SetOwnerChecker(f OwnerChecker) { s.checkOwners = f }

// findUnused sets surveyResult.unused for the blocks that cannot be restored and have only unused owners.
func (s *Store) findUnused(ctx context.Context, page []Hash, results []surveyResult) {
	var refs []Ref
	var indexes []int // the block of each reference
	for i, h := range page {
		if s.checkOwners == nil || results[i].inTransit || redundancy(results[i].holdings) > 0 {
			continue
		}
		live, err := s.liveRefs(h) // a corrupt row may hide an owner that is in use
		if results[i].unused = err == nil && len(live) > 0 && len(live) < lostRefsMax; results[i].unused {
			refs, indexes = append(refs, live...), append(indexes, slices.Repeat([]int{i}, len(live))...)
		}
	}
	if len(refs) == 0 {
		return
	}
	for n, unused := range s.checkOwners(ctx, refs) {
		results[indexes[n]].unused = results[indexes[n]].unused && unused
	}
}

// setUnused changes whether a block in the repair queue has reasonUnused. A lost mark takes precedence.
func setUnused(w kv.Writer, h Hash, unused bool) {
	old := w.Get(repairQueueKey(h))
	if old == nil || repairCause(old[1]) == reasonMarkedLost || (repairCause(old[1]) == reasonUnused) == unused {
		return
	}
	why := reasonNew
	if unused {
		why = reasonUnused
	}
	rewriteRepairEntry(w, h, repairRank(old[0]), repairRank(old[0]), why)
}

// listUsedByRank returns up to limit queued blocks of one rank that follow the given hash, omitting those with
// reasonUnused.
func (s *Store) listUsedByRank(rank repairRank, after Hash, limit int) (page []Hash, err error) {
	lo := append(repairRankKey(rank, after), 0)
	err = s.kv.View(func(r kv.Reader) error {
		r.Ascend(lo, kv.PrefixEnd(lo[:len(keyRank)+1]), func(k, _ []byte) bool {
			h := Hash(k[len(k)-len(Hash{}):])
			if why, _ := repairReason(r, h); why != reasonUnused {
				page = append(page, h)
			}
			return len(page) < limit
		})
		return nil
	})
	return page, err
}

// countUsedByRank counts the queued blocks of one rank, omitting those with reasonUnused.
func (s *Store) countUsedByRank(rank repairRank) (n int64, err error) {
	for after := (Hash{}); ; {
		page, err := s.listUsedByRank(rank, after, countMax)
		if n += int64(len(page)); err != nil || len(page) < countMax {
			return n, err
		}
		after = page[len(page)-1]
	}
}
