package health

import (
	"slices"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/rt"
)

// split divides the replicas of a partition that can be reached and are in sync. Whole ones have told that
// the partition is not in a list of their report.
func (s Survey) split(p int, list func(report) []layout.Prefix) (whole, partial []rt.NodeID) {
	parts := s.cluster.Needs.Parts
	first, _ := layout.Partition(p).Range(len(parts))
	for _, id := range parts[p].Read.Set.Nodes {
		if !parts[p].Read.Counts(id) {
			continue
		}
		if _, lacks := slices.BinarySearch(list(s.reports[id]), first); lacks || s.reports[id].failed {
			partial = append(partial, id)
		} else {
			whole = append(whole, id)
		}
	}
	return whole, partial
}

// Status returns the state of the cluster, with what reads need because of missing blocks. A block that no
// replica has keeps no node from stopping.
func (s Survey) Status() membership.Status {
	c := s.cluster
	c.Needs.Parts = slices.Clone(c.Needs.Parts)
	for p := range c.Needs.Parts {
		whole, partial := s.split(p, func(r report) []layout.Prefix { return r.Awaiting })
		if len(whole) == 0 {
			c.Needs.Parts[p].Partial = partial
		} else if len(partial) > 0 {
			c.Needs.Parts[p].Whole = whole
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
		nodes, _ := s.split(p, func(r report) []layout.Prefix { return r.Lacking })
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
