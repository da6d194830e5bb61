package local

import (
	"granary/core/layout"
	"granary/core/lib/kv"
)

// CountMissing returns the number of blocks with hash prefixes from first to last that have live references on
// this node but are not present. It excludes blocks in transit to this node, and blocks that no reachable
// replica holds and that are marked lost or unused.
//
// Errors: any error from the metadata store. Cost: one scan of the repair queue, in short transactions.
func (q *RepairQueue) CountMissing(first, last layout.Prefix) (n int64, err error) {
	lo, hi := repairRange(first, last)
	return countKeys(q.kv, lo, hi, q.countsAsMissing)
}

// countsAsMissing reports whether an entry of the repair queue is reported to the operator.
func (q *RepairQueue) countsAsMissing(key, record []byte) bool {
	return Rank(record[0]) != RankMarkedLost && repairCause(record[1]) != reasonUnused &&
		!q.isInTransit(key, record)
}

// CountRecoverable is like CountMissing, but counts the blocks that may still arrive. It includes blocks in
// transit, and excludes blocks that every other replica has confirmed it lacks. Most of the latter are left by
// uploads that ended before a second replica had the block.
//
// If former replicas hand over their blocks, it also excludes those that no reachable node has and no object uses. A
// full cluster refuses many uploads halfway, and each would otherwise hold up the replacement of a dead node.
func (q *RepairQueue) CountRecoverable(first, last layout.Prefix) (n int64, err error) {
	lo, hi := repairRange(first, last)
	skipsUnused := q.handsOverBlocks()
	return countKeys(q.kv, lo, hi, func(_, record []byte) bool {
		if skipsUnused && repairCause(record[1]) == reasonUnused {
			return false
		}
		return Rank(record[0]) != RankConfirmedMissing && Rank(record[0]) != RankMarkedLost
	})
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
	rewriteRepairEntry(w, h, Rank(old[0]), Rank(old[0]), why)
}

// ListUsedByRank returns up to limit queued blocks of one rank that follow the given hash, omitting those with
// reasonUnused.
func (q *RepairQueue) ListUsedByRank(rank Rank, after Hash, limit int) (page []Hash, err error) {
	lo := append(repairRankKey(rank, after), 0)
	err = q.kv.View(func(r kv.Reader) error {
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

// CountUsedByRank counts the queued blocks of one rank, omitting those with reasonUnused.
func (q *RepairQueue) CountUsedByRank(rank Rank) (n int64, err error) {
	pageSize := q.env.BatchLimit("block: repairs counted per page", countMax)
	for after := (Hash{}); ; {
		page, err := q.ListUsedByRank(rank, after, pageSize)
		n += int64(len(page))
		if err != nil || len(page) < pageSize {
			return n, err
		}
		after = page[len(page)-1]
	}
}

// HasMissing reports, for a range of hash prefixes, whether any referenced block is absent from this node,
// and whether any such block may still be fetched from a replica. Blocks in transit to this node are ignored:
// such a block is either on a write quorum or not yet acknowledged. If no block is missing, unused reports whether one
// is absent that no object needed at its latest survey.
func (q *RepairQueue) HasMissing(first, last layout.Prefix) (missing, recoverable, unused bool, err error) {
	lo, hi := repairRange(first, last)
	err = q.kv.View(func(r kv.Reader) error {
		r.Ascend(lo, hi, func(key, record []byte) bool {
			if q.countsAsMissing(key, record) {
				missing, recoverable = true, Rank(record[0]) != RankConfirmedMissing
			}
			unused = unused || repairCause(record[1]) == reasonUnused
			return !recoverable
		})
		return nil
	})
	return missing, recoverable, unused, err
}

// HasInTransit reports whether a block in a range of hash prefixes is in transit to this node.
func (q *RepairQueue) HasInTransit(first, last layout.Prefix) (found bool, err error) {
	lo, hi := repairRange(first, last)
	err = q.kv.View(func(r kv.Reader) error {
		r.Ascend(lo, hi, func(key, record []byte) bool {
			found = q.isInTransit(key, record)
			return !found
		})
		return nil
	})
	return found, err
}
