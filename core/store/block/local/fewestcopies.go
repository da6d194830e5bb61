package local

import (
	"cmp"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/kv"
)

// stepScanFactor is the number of entries that listByStep may read for each block that it is asked for.
const stepScanFactor = 64

// ListByFewestCopies returns up to limit queued blocks that some replica holds, those with the fewest copies
// first. During a layout migration, ties are broken by migration step, because a partition can leave its old
// node only after its last block has arrived here. The remaining ties are broken by fetchOrder.
//
// Cost: proportional to limit.
func (q *RepairQueue) ListByFewestCopies(limit int) (page []Hash, err error) {
	ranges := q.placement.migratingRanges()
	err = q.kv.View(func(r kv.Reader) error {
		// The rank index alone decides how many blocks of each rank the page has, because it lists every block.
		var ranks []Rank
		byHash := map[Rank][]Hash{}
		r.AscendKeys(repairRankKey(RankUnknown+1, Hash{}), repairRankKey(RankMany+1, Hash{}), func(key []byte) bool {
			rank := Rank(key[len(keyRank)])
			ranks, byHash[rank] = append(ranks, rank), append(byHash[rank], Hash(key[len(key)-len(Hash{}):]))
			return len(ranks) < limit
		})

		for _, rank := range slices.Compact(ranks) {
			wanted := len(byHash[rank])
			preferred := listInFetchOrder(r, rank, wanted)
			if len(preferred) == 0 {
				preferred = listByStep(r, ranges, rank, wanted)
			}
			others := slices.DeleteFunc(byHash[rank], func(h Hash) bool { return slices.Contains(preferred, h) })
			page = append(page, append(preferred, others...)[:wanted]...)
		}
		return nil
	})
	return page, err
}

// listByStep returns up to limit blocks of a rank from the first of the given ranges. It serves the entries that have
// no fetch order, because they date from an earlier feature level. It gives up if the rank is rare, since the order of
// a few blocks hardly delays a step.
func listByStep(r kv.Reader, ranges []repairKeyRange, rank Rank, limit int) (page []Hash) {
	budget := stepScanFactor * limit
	wantsMore := func() bool { return len(page) < limit && budget > 0 }
	for i := 0; i < len(ranges) && wantsMore(); i++ {
		r.Ascend(ranges[i].lo, ranges[i].hi, func(key, record []byte) bool {
			budget--
			if Rank(record[0]) == rank {
				page = append(page, Hash(key[len(key)-len(Hash{}):]))
			}
			return wantsMore()
		})
	}
	return page
}

// repairKeyRange is the repair queue's key range for one partition, with that partition's migration step.
type repairKeyRange struct {
	step   int
	lo, hi []byte
}

// migratingRanges returns the repair queue ranges of this node's migrating partitions, ordered by migration
// step.
func (pl *Placement) migratingRanges() (ranges []repairKeyRange) {
	pl.topology.EachView(func(first, last layout.Prefix, v migration.View) {
		if v.Step == 0 || !slices.Contains(v.Targets(), pl.env.Self()) {
			return
		}
		lo, hi := repairRange(first, last)
		ranges = append(ranges, repairKeyRange{v.Step, lo, hi})
	})
	slices.SortStableFunc(ranges, func(a, b repairKeyRange) int { return cmp.Compare(a.step, b.step) })
	return ranges
}
