package migration

import (
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// PrefixRange is an inclusive range of hash prefixes.
type PrefixRange struct{ First, Last layout.Prefix }

// DroppableRanges returns the hash prefix ranges whose data a node may drop, and the number of partitions in them.
// The newest version assigns these partitions to other nodes, which hold all of their data, and no
// coordinator can still read them from this node.
func (s *RoutingState) DroppableRanges(self rt.NodeID) (surplus []PrefixRange, partitions int) {
	for p, v := range s.Partitions {
		if !s.canDropPartition(v, self) {
			continue
		}
		partitions++
		first, last := layout.Partition(p).Range(len(s.Partitions))
		if n := len(surplus); n > 0 && surplus[n-1].Last+1 == first {
			surplus[n-1].Last = last
			continue
		}
		surplus = append(surplus, PrefixRange{first, last})
	}
	return surplus, partitions
}

// CanDropRange reports whether DroppableRanges includes all of r.
func (s *RoutingState) CanDropRange(self rt.NodeID, r PrefixRange) bool {
	first, last := layout.PartitionOf(r.First, len(s.Partitions)), layout.PartitionOf(r.Last, len(s.Partitions))
	return !slices.ContainsFunc(s.Partitions[first:last+1], func(v View) bool { return !s.canDropPartition(v, self) })
}

// canDropPartition reports whether a former replica may drop a partition. All nodes of the partition's only live set
// must be in sync, and no coordinator may still be able to read from the former replica. If a loss has left the
// set with fewer nodes than a block has data fragments, the former replica's fragments are still needed.
func (s *RoutingState) canDropPartition(v View, former rt.NodeID) bool {
	return len(v.Live) == 1 && !slices.Contains(v.Targets(), former) &&
		len(v.Live[0].Nodes) >= v.Live[0].Code.Data && s.allSynced(v.Live[0], v.Step) &&
		(!s.Migrating() || s.Node(former).isReadFenced(v.Layout, v.Step))
}

// MayHoldLastFragments reports whether erasure-coded blocks may depend on a former replica, even after the migration.
// That is the case while losses or stragglers leave a partition with fewer replicas in sync than its code has data
// fragments.
func (s *RoutingState) MayHoldLastFragments(id rt.NodeID) bool {
	if s.Node(id).Lost || !s.WasStorageNode(id) {
		return false
	}
	return slices.ContainsFunc(s.Partitions, func(v View) bool {
		set := v.ReadSet()
		inSync := s.progressMatches(func(n NodeProgress) bool { return n.holdsData(set.Version, v.Step) })
		return layout.CountNodes(set.Nodes, inSync) < set.Code.Data
	})
}
