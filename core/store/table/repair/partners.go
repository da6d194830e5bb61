package repair

import (
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/table/rowkey"
)

// sharedRanges lists the key ranges that both this node and a peer replicate.
type sharedRanges struct {
	ranges     []rowkey.Range
	partitions int
}

// sharedRangesByPeer returns, for every other node, the key ranges that it shares with this node: the global
// tables, and the partitions for which both nodes are in a live replica set.
func (r *Repairer) sharedRangesByPeer() map[rt.NodeID]*sharedRanges {
	self := r.Env.Self()
	all := map[rt.NodeID]*sharedRanges{}
	view, err := r.Topology.GlobalView()
	if err != nil {
		return all
	}

	global := r.Rows.GlobalRanges()
	for _, n := range view.Targets() {
		if n != self && len(global) > 0 {
			all[n] = &sharedRanges{ranges: slices.Clone(global), partitions: 1}
		}
	}

	r.Topology.EachView(func(first, last layout.Prefix, v migration.View) {
		nodes := v.Targets()
		if !slices.Contains(nodes, self) {
			return
		}

		at := rowkey.RangeOfPrefixes(first, last)
		for _, n := range nodes {
			if n == self {
				continue
			}
			s := all[n]
			if s == nil {
				s = &sharedRanges{}
				all[n] = s
			}
			s.partitions++
			s.ranges = rowkey.AppendRange(s.ranges, at)
		}
	})
	return all
}
