package local

import (
	"slices"

	"granary/core/lib/kv"
)

// ListByFewestCopies returns up to limit queued blocks that some replica holds, those with the fewest copies
// first. During a layout migration, ties are broken by migration step, because a partition can leave its old
// node only after its last block has arrived here. The remaining ties are broken by fetchOrder.
//
// Cost: proportional to limit.
func (q *RepairQueue) ListByFewestCopies(limit int) (page []Hash, err error) {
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
			others := slices.DeleteFunc(byHash[rank], func(h Hash) bool { return slices.Contains(preferred, h) })
			page = append(page, append(preferred, others...)[:wanted]...)
		}
		return nil
	})
	return page, err
}
