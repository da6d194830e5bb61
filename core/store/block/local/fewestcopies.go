package local

import (
	"cmp"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/kv"
)

// ListByFewestCopies returns up to limit queued blocks that some replica holds, those with the fewest copies
// first. During a layout migration, ties are broken by migration step, because a partition can leave its old
// node only after its last block has arrived here.
func (q *RepairQueue) ListByFewestCopies(limit int) ([]Hash, error) {
	page, err := q.ListByRank(RankUnknown+1, RankMany, limit)
	parts := q.placement.migratingRanges()
	if err != nil || len(page) == 0 || len(parts) == 0 {
		return page, err
	}

	var ordered []Hash
	err = q.kv.View(func(r kv.Reader) error {
		least := r.Get(repairQueueKey(page[0]))
		for _, p := range parts {
			if least == nil || len(ordered) == limit {
				return nil
			}
			r.Ascend(p.lo, p.hi, func(k, record []byte) bool {
				if record[0] == least[0] {
					ordered = append(ordered, Hash(k[len(k)-len(Hash{}):]))
				}
				return len(ordered) < limit
			})
		}
		return nil
	})

	if len(ordered) == 0 { // the first blocks were repaired concurrently
		return page, err
	}
	return ordered, err
}

// repairKeyRange is the repair queue's key range for one partition, with that partition's migration step.
type repairKeyRange struct {
	step   int
	lo, hi []byte
}

// migratingRanges returns the repair queue ranges of this node's migrating partitions, ordered by migration
// step.
func (pl *Placement) migratingRanges() (parts []repairKeyRange) {
	pl.topology.EachView(func(first, last layout.Prefix, v migration.View) {
		if v.Step == 0 || !slices.Contains(v.Targets(), pl.env.Self()) {
			return
		}
		lo, hi := repairRange(first, last)
		parts = append(parts, repairKeyRange{v.Step, lo, hi})
	})
	slices.SortStableFunc(parts, func(a, b repairKeyRange) int { return cmp.Compare(a.step, b.step) })
	return parts
}
