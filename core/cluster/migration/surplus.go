package migration

import (
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// Range is a range of hash prefixes.
type Range struct{ First, Last layout.Prefix }

// Surplus returns the hash prefixes whose data a node may drop, and how many partitions they are. The newest
// version gives these partitions to other nodes, which hold all of their data, and no coordinator can ask
// this node for them.
func (s *State) Surplus(self rt.NodeID) (surplus []Range, partitions int) {
	for p, v := range s.Parts {
		if slices.Contains(v.Targets(), self) || !s.canDrop(v, self) {
			continue
		}
		partitions++
		first, last := layout.Partition(p).Range(len(s.Parts))
		if n := len(surplus); n > 0 && surplus[n-1].Last+1 == first {
			surplus[n-1].Last = last
			continue
		}
		surplus = append(surplus, Range{first, last})
	}
	return surplus, partitions
}

// canDrop reports whether a node that had a partition may drop it: all nodes of its only live set are in
// sync, and no coordinator can ask the former node.
func (s *State) canDrop(v View, former rt.NodeID) bool {
	return len(v.Live) == 1 && s.allSynced(v.Live[0], v.Step) &&
		(!s.Migrating() || s.Node(former).readFenced(v.Layout, v.Step))
}
