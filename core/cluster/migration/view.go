package migration

import (
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// View has the replica sets of one partition, or of the global tables: one set for each live layout version,
// oldest first. A write needs a write quorum of every set; only the votes of Live[Read] count. A read asks a
// read quorum of Live[Read].
type View struct {
	Layout   uint64       // number of the newest live version
	Live     []layout.Set // never empty in a cluster that has a layout
	Step     int          // migration step to Layout; 0 if no node migrates
	Read     int          // index of the newest set that holds all acknowledged data
	Learners []rt.NodeID  // get every write, but count in no quorum; only for global tables
}

// ReadSet returns the set that reads ask.
func (v View) ReadSet() layout.Set { return v.Live[v.Read] }

// Plan returns the plan of a request with this view, by which replicas judge it.
func (v View) Plan() Plan {
	return Plan{Newest: v.Layout, Anchor: v.ReadSet().Version, Step: v.Step}
}

// Targets returns all nodes that a write goes to, without duplicates: the sets in order, then the learners.
func (v View) Targets() []rt.NodeID {
	if len(v.Live) == 1 && len(v.Learners) == 0 {
		return v.Live[0].Nodes
	}
	most := len(v.Learners)
	for _, s := range v.Live {
		most += len(s.Nodes)
	}
	all := make([]rt.NodeID, 0, most)
	add := func(nodes []rt.NodeID) {
		for _, n := range nodes {
			if !slices.Contains(all, n) {
				all = append(all, n)
			}
		}
	}
	for _, s := range v.Live {
		add(s.Nodes)
	}
	add(v.Learners)
	return all
}
