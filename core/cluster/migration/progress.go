package migration

import (
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// Progress is the progress of a migration, as this node knows it.
type Progress struct {
	From, To uint64
	// Parts is the number of partitions, plus one for the global tables. Readable counts those that reads ask
	// the new set for, Retired those whose old set is retired.
	Parts, Readable, Retired int
	// Syncing are the nodes that are not in sync with the new layout. Carrying are those that have not
	// transferred their registers, and Closing those that have not read-fenced the old layout. All are
	// ordered by id.
	Syncing, Carrying, Closing []rt.NodeID
}

// Progress returns the progress of the migration that is going on; nil if there is none.
func (s *State) Progress() *Progress {
	if !s.Migrating() {
		return nil
	}
	j := s.Number()
	p := &Progress{From: s.Before.Number, To: j, Parts: len(s.Parts) + 1}
	for v := range s.views() {
		if v.ReadSet().Version == j {
			p.Readable++
		}
		if len(v.Live) == 1 {
			p.Retired++
		}
	}
	lacking := func(v *layout.Version, done func(NodeProgress) bool) []rt.NodeID {
		return slices.DeleteFunc(v.StorageNodes(),
			s.nodes(func(n NodeProgress) bool { return n.Lost || done(n) }))
	}
	p.Syncing = s.Stragglers()
	p.Carrying = lacking(s.Before, func(n NodeProgress) bool { return n.RegistersTransferred >= j })
	p.Closing = lacking(s.Before, func(n NodeProgress) bool { return n.ReadFenced >= j })
	return p
}

// First returns the first replica of a partition that is reachable and holds all acknowledged data, in an
// order that a hash prefix rotates; ok is false if there is none.
func (s *State) First(prefix layout.Prefix, reachable func(rt.NodeID) bool) (first rt.NodeID, ok bool) {
	if len(s.Parts) == 0 {
		return first, false
	}
	v := s.Parts[layout.PartitionOf(prefix, len(s.Parts))]
	set := v.ReadSet()
	for i := range set.Nodes {
		id := set.Nodes[(i+int(prefix))%len(set.Nodes)]
		if s.Node(id).holds(set.Version, v.Step) && reachable(id) {
			return id, true
		}
	}
	return first, false
}

// Copies counts the partitions by their reachable replicas that hold all acknowledged data. Entry i is the
// number of partitions with i such replicas.
func (s *State) Copies(reachable func(rt.NodeID) bool) (counts []int) {
	for _, v := range s.Parts {
		set := v.ReadSet()
		n := layout.Count(set.Nodes, func(id rt.NodeID) bool {
			return s.Node(id).holds(set.Version, v.Step) && reachable(id)
		})
		for len(counts) <= n {
			counts = append(counts, 0)
		}
		counts[n]++
	}
	return counts
}
