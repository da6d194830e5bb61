package migration

import (
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// View holds the replica sets of one partition, or of the global tables: one set per live layout version,
// oldest first. A write needs a write quorum in every set, but only the votes of Live[Read] count. A read
// needs a read quorum of Live[Read].
type View struct {
	Layout   uint64             // number of the newest live version
	Live     []layout.QuorumSet // never empty once the cluster has a layout
	Step     int                // step in the migration to Layout; 0 if no node is migrating
	Read     int                // index in Live of the newest set that holds all acknowledged data
	Learners []rt.NodeID        // receive all writes but count toward no quorum; global tables only
}

// ReadSet returns the replica set that serves reads.
func (v View) ReadSet() layout.QuorumSet { return v.Live[v.Read] }

// HasWriteQuorums reports whether the nodes that satisfy has are a write quorum of every live set.
func (v View) HasWriteQuorums(has func(rt.NodeID) bool) bool {
	return !slices.ContainsFunc(v.Live, func(set layout.QuorumSet) bool { return !set.HasWriteQuorum(has) })
}

// MayHaveFormerReplicas reports whether nodes outside the live sets may still hold the partition, because its old set
// is retired while some node is not yet in sync.
func (v View) MayHaveFormerReplicas() bool { return len(v.Live) == 1 && v.Step > 0 }

// movesToSingleNode reports whether the partition is migrating to a single node that is not among its old replicas.
// Once those are read-fenced, they miss its writes and drop it, so the loss of that node would lose the partition.
func (v View) movesToSingleNode() bool {
	return len(v.Live) > 1 && len(v.Live[1].Nodes) == 1 && !slices.Contains(v.Live[0].Nodes, v.Live[1].Nodes[0])
}

// Plan returns the Plan to send with requests based on this view, which replicas check against their guards.
func (v View) Plan() Plan {
	return Plan{Newest: v.Layout, Anchor: v.ReadSet().Version, Step: v.Step, Emergency: v.ReadSet().Emergency}
}

// Targets returns all nodes that receive a write, without duplicates: the live sets in order, followed by the
// learners.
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
