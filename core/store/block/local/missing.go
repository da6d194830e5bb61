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
// Because former replicas hand over their blocks, it also excludes those that no reachable node has and no object uses.
// A full cluster refuses many uploads halfway, and each would otherwise hold up the replacement of a dead node.
func (q *RepairQueue) CountRecoverable(first, last layout.Prefix) (n int64, err error) {
	lo, hi := repairRange(first, last)
	return countKeys(q.kv, lo, hi, func(_, record []byte) bool {
		if repairCause(record[1]) == reasonUnused {
			return false
		}
		return Rank(record[0]) != RankConfirmedMissing && Rank(record[0]) != RankMarkedLost
	})
}

// EstimateRecoverable approximates CountRecoverable without a scan. A positive result proves that some block is
// missing, but 0 proves nothing, because the counts in memory follow the commits with a short delay.
func (q *RepairQueue) EstimateRecoverable(first, last layout.Prefix) (int64, error) {
	found, err := q.hasEntry(classPending, first, last, nil)
	if !found {
		return 0, err
	}
	return max(1, q.countClass(classPending, first, last)), err
}

// ListUsedByRank returns up to limit queued blocks of one rank that follow the given hash, omitting those with
// reasonUnused.
func (q *RepairQueue) ListUsedByRank(rank Rank, after Hash, limit int) (page []Hash, err error) {
	lo := append(repairRankKey(rank, after), 0)
	err = q.kv.View(func(r kv.Reader) error {
		r.Ascend(lo, kv.PrefixEnd(lo[:len(keyRank)+1]), func(k, _ []byte) bool {
			h := Hash(k[len(k)-len(Hash{}):])
			if readRepairRecord(r, h).cause != reasonUnused {
				page = append(page, h)
			}
			return len(page) < limit
		})
		return nil
	})
	return page, err
}

// HasMissing reports, for a range of hash prefixes, whether any referenced block is absent from this node,
// and whether any such block may still be fetched from a replica. Blocks in transit to this node are ignored:
// such a block is either on a write quorum or not yet acknowledged. If no block is missing, unused reports whether one
// is absent that no object needed at its latest survey.
//
// Cost: once IsCounted, the entries of one hash prefix, and of those with blocks in transit.
func (q *RepairQueue) HasMissing(first, last layout.Prefix) (missing, recoverable, unused bool, err error) {
	// The counts follow the commits with a delay, so an entry may be stored in one class and counted in another. It
	// must not be overlooked in both. The counts are therefore read before and after the search, and the search also
	// notes the entries that are no longer pending.
	readCounts := func() {
		missing = missing || q.countClass(classConfirmedMissing, first, last) > 0
		unused = unused || q.countClass(classUnused, first, last) > 0
	}
	readCounts()
	recoverable, err = q.searchPrefixes(classPending, first, last, func(key, record []byte) bool {
		class := classOf(record)
		missing, unused = missing || class == classConfirmedMissing, unused || class == classUnused
		return class == classPending && q.countsAsMissing(key, record)
	})
	if recoverable || err != nil {
		return recoverable, recoverable, false, err
	}
	readCounts()
	return missing, false, unused, nil
}

// HasInTransit reports whether a block in a range of hash prefixes is in transit to this node.
//
// Cost: it may read all recoverable entries of the range, so call it only if HasMissing has found none.
func (q *RepairQueue) HasInTransit(first, last layout.Prefix) (bool, error) {
	return q.hasEntry(classPending, first, last, q.isInTransit)
}
