package repair

import (
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/table/rowkey"
)

// share is what this node and another one both hold.
type share struct {
	ranges     []rowkey.Range
	partitions int
}

// partners returns the other nodes and what each shares with this one: the partitions of which both are
// replicas in live sets, and the global tables.
func (r *Repairer) partners() map[rt.NodeID]*share {
	self := r.env.Self()
	all := map[rt.NodeID]*share{}
	view, err := r.topology.GlobalView()
	if err != nil {
		return all
	}
	global := r.rows.GlobalRanges()
	for _, n := range view.Targets() {
		if n != self && len(global) > 0 {
			all[n] = &share{ranges: slices.Clone(global), partitions: 1}
		}
	}
	r.topology.EachView(func(first, last layout.Prefix, v migration.View) {
		nodes := v.Targets()
		if !slices.Contains(nodes, self) {
			return
		}
		at := rowkey.Under(first, last)
		for _, n := range nodes {
			if n == self {
				continue
			}
			s := all[n]
			if s == nil {
				s = &share{}
				all[n] = s
			}
			s.partitions++
			s.ranges = rowkey.Extend(s.ranges, at)
		}
	})
	return all
}
