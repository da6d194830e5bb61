package health

import (
	"slices"

	"granary/core/layout"
	"granary/core/membership"
	"granary/core/rt"
)

// whole returns the replicas of a partition that can be reached, are in sync, and know of no missing block in
// it. lacking says whether another one knows of some.
func (s Survey) whole(p int) (nodes []rt.NodeID, lacking bool) {
	parts := s.cluster.Needs.Parts
	first, _ := layout.Partition(p).Range(len(parts))
	for _, id := range parts[p].Read.Set.Nodes {
		if _, lacks := slices.BinarySearch(s.reports[id].Lacking, first); lacks {
			lacking = true
		} else if parts[p].Read.Counts(id) {
			nodes = append(nodes, id)
		}
	}
	return nodes, lacking
}

// Status returns the state of the cluster, with what reads need because of missing blocks.
func (s Survey) Status() membership.Status {
	c := s.cluster
	c.Needs.Parts = slices.Clone(c.Needs.Parts)
	for p := range c.Needs.Parts {
		if nodes, lacking := s.whole(p); lacking {
			c.Needs.Parts[p].Whole = nodes
		}
	}
	return c
}

// Copies counts the partitions by their whole copies: entry i is the number of those with i copies. The last
// entry counts those with all that the layout wants.
func (s Survey) Copies() []int {
	wanted := s.cluster.Layout.Params.Replicas
	counts := make([]int, wanted+1)
	for p := range s.cluster.Needs.Parts {
		nodes, _ := s.whole(p)
		counts[min(wanted, len(nodes))]++
	}
	return counts
}

// Degraded counts the partitions with fewer whole copies than the layout wants.
func (s Survey) Degraded() int {
	return len(s.cluster.Needs.Parts) - s.Copies()[s.cluster.Layout.Params.Replicas]
}

// Lacks reports whether a node knows of blocks that it lacks.
func (s Survey) Lacks(n membership.NodeStatus) bool { return len(s.reports[n.ID].Lacking) > 0 }
