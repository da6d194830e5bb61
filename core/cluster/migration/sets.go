package migration

import (
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// replicaSets has the sets of a version by partition, without the lost nodes.
type replicaSets struct {
	in   *layout.Version
	lost int // the number of lost nodes, which never shrinks
	sets []layout.Set
}

// replicaSets returns the sets of a version. It reuses prev, the last result, if nothing changed.
func (s *State) replicaSets(v *layout.Version, prev replicaSets) replicaSets {
	lost := layout.Count(v.StorageNodes(), s.lost())
	if prev.in == v && prev.lost == lost {
		return prev
	}
	p := replicaSets{v, lost, make([]layout.Set, v.Params.Partitions)}
	for i := range p.sets {
		first, _ := layout.Partition(i).Range(len(p.sets))
		if p.sets[i] = v.Set(first); lost > 0 {
			p.sets[i] = p.sets[i].Without(s.lost())
		}
	}
	return p
}

// at returns the set of the partition that a prefix belongs to, as a slice of one.
func (p replicaSets) at(x layout.Prefix) []layout.Set {
	i := layout.PartitionOf(x, len(p.sets))
	return p.sets[i : i+1 : i+1]
}

// globalSet returns the set of a version for the global tables and the registers.
func (s *State) globalSet(v *layout.Version) layout.Set { return v.Voters().Without(s.lost()) }

// lost returns a predicate: whether a node is lost. Sets leave lost nodes out. A quorum of such a set needs
// as many nodes as before, where so many are left, so two quorums always meet. Data that only lost nodes had
// is lost.
func (s *State) lost() func(rt.NodeID) bool {
	return s.nodes(func(n NodeProgress) bool { return n.Lost })
}

// steps has the migration step of each partition.
type steps struct {
	of   *layout.Version // the newer version
	part []int           // by partition of the newer version; nil if no node migrates
}

// stepsOf returns the steps of the migration to the newest version, while any node migrates. It reuses prev,
// the last result, if the layout is the same.
func (s *State) stepsOf(prev steps) steps {
	switch {
	case !s.bySteps():
		return steps{}
	case prev.part == nil || prev.of != s.Layout:
		return steps{s.Layout, layout.MigrationSteps(s.Before, s.Layout)}
	}
	return prev
}

// bySteps reports whether any node migrates to the newest version step by step. That is so while the
// migration goes on, and afterwards until the last straggler is in sync. A replacement store has no steps; it
// copies everything at once.
func (s *State) bySteps() bool {
	isReplacement := s.nodes(func(n NodeProgress) bool { return n.Generation > 1 && n.Synced == 0 })
	return s.Migrating() || s.Before != nil && len(slices.DeleteFunc(s.Stragglers(), isReplacement)) > 0
}

// at returns the migration step of the partition that a prefix belongs to; 0 if no node migrates.
func (t steps) at(x layout.Prefix) int {
	if t.part == nil {
		return 0
	}
	return t.part[layout.PartitionOf(x, len(t.part))]
}
