package block

import (
	"cmp"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/kv"
)

// byFewestCopies returns up to limit blocks that some replica holds, those with the fewest copies first.
// During a migration, blocks with equally few copies come in the order of its steps: a partition can leave
// its old node only when its last block is here.
func (s *Store) byFewestCopies(limit int) ([]Hash, error) {
	page, err := s.ranked(rankUnknown+1, rankMany, limit)
	parts := s.byStep()
	if err != nil || len(page) == 0 || len(parts) == 0 {
		return page, err
	}
	var ordered []Hash
	err = s.kv.View(func(r kv.Reader) error {
		least := r.Get(repairKey(page[0]))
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
	if len(ordered) == 0 { // the first blocks were repaired meanwhile
		return page, err
	}
	return ordered, err
}

// repairPart is a key range of the repair queue, of one partition.
type repairPart struct {
	step   int
	lo, hi []byte
}

// byStep returns the ranges of this node's partitions that are migrating, in the order of their steps.
func (s *Store) byStep() (parts []repairPart) {
	s.topology.EachView(func(first, last layout.Prefix, v migration.View) {
		if v.Step == 0 || !slices.Contains(v.Targets(), s.env.Self()) {
			return
		}
		lo, hi := repairRange(first, last)
		parts = append(parts, repairPart{v.Step, lo, hi})
	})
	slices.SortStableFunc(parts, func(a, b repairPart) int { return cmp.Compare(a.step, b.step) })
	return parts
}
