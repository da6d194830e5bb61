package world

import (
	"fmt"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/block/local"
	"granary/sim/check"
)

// checkQueueCounts compares the counts of the block queues that the running nodes keep in memory with their stores.
// The two differ for a moment after each commit, so only a lasting difference is a violation.
func (w *World) checkQueueCounts() (all []check.Violation) {
	for _, m := range w.Machines {
		if m.Down() {
			continue
		}
		compare := func(counted int64, prefix []byte) {
			if stored := len(kv.Keys(m.KV.Reader(), prefix, kv.PrefixEnd(prefix))); int64(stored) != counted {
				all = append(all, check.Violation{
					Kind: check.Inconsistent,
					Op:   -1,
					By:   -1,
					Key:  "store of " + m.Name,
					Text: fmt.Sprintf("counts %d queue entries under %x, but has %d", counted, prefix, stored),
				})
			}
		}

		index := m.Node.Blocks().Local.Index
		compare(index.Repairs.Len(), []byte(keyspace.BlockRepairQueue))
		compare(index.Deletions.Len(), []byte(keyspace.BlockDeleteQueue))
		compare(index.Trims.Len(), []byte(keyspace.BlockTrimQueue))
		for rank := range int(local.RankUnavailable) + 1 {
			compare(index.Repairs.CountRank(local.Rank(rank)), append([]byte(keyspace.BlockRepairRank), byte(rank)))
		}
	}
	return all
}
