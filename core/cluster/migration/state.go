package migration

import (
	"bytes"
	"iter"
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// State has what follows from the cluster document: which replica sets are live, and which of them answer.
// It is computed once per change of the document, and never changes.
type State struct {
	Layouts
	// Node returns the progress of a node; zero if it is no member.
	Node func(rt.NodeID) NodeProgress
	// Global is the view of the global tables. Parts has the views of the partitions, by those of the live
	// version that has more. Both are empty before the first layout.
	Global View
	Parts  []View

	steps steps
	// before and newest have the replica sets of the two versions.
	before, newest replicaSets
	// fencedByOne and fencedByTwo are the steps up to which so many nodes have read-fenced the version
	// before.
	fencedByOne, fencedByTwo int
}

// NewState returns the state for a document with these layouts. It reuses what it can of prev, the state
// before; nil if there is none.
func NewState(l Layouts, node func(rt.NodeID) NodeProgress, prev *State) *State {
	if prev == nil {
		prev = &State{}
	}
	s := &State{Layouts: l, Node: node}
	if l.Layout == nil {
		return s
	}
	s.steps = s.stepsOf(prev.steps)
	s.fencedByOne, s.fencedByTwo = s.firstFences()
	s.newest = s.replicaSets(l.Layout, prev.newest)
	partitions := l.Layout.Params.Partitions
	var before []layout.Set
	if l.Migrating() {
		s.before = s.replicaSets(l.Before, prev.before)
		partitions, before = max(partitions, l.Before.Params.Partitions), []layout.Set{s.globalSet(l.Before)}
	}
	globalStep := 0
	if s.steps.part != nil {
		globalStep = layout.GlobalStep
	}
	s.Global = s.view(before, []layout.Set{s.globalSet(l.Layout)}, globalStep)
	if s.sameParts(prev) {
		s.Parts = prev.Parts
		return s
	}
	s.Parts = make([]View, partitions)
	for p := range s.Parts {
		first, _ := layout.Partition(p).Range(partitions)
		if l.Migrating() {
			before = s.before.at(first)
		}
		s.Parts[p] = s.view(before, s.newest.at(first), s.steps.at(first))
	}
	return s
}

// sameParts reports whether the partitions have the views of prev: no layout changes, and no node was lost.
func (s *State) sameParts(prev *State) bool {
	return !s.Migrating() && !prev.Migrating() && s.steps.of == prev.steps.of &&
		s.newest.in == prev.newest.in && s.newest.lost == prev.newest.lost
}

// view returns the view of the partitions of one step: the set of the newest version and, until it is
// retired, that of the version before.
func (s *State) view(before, newest []layout.Set, step int) View {
	view := View{Layout: s.Number(), Live: newest, Step: step}
	if len(before) == 0 {
		return view
	}
	fenced := s.fenced(newest[0], step)
	if fenced && s.retired(before[0], step) {
		return view
	}
	view.Live = []layout.Set{before[0], newest[0]}
	if fenced || s.allSynced(newest[0], step) {
		view.Read = 1
	}
	return view
}

// views yields the view of each partition, and that of the global tables.
func (s *State) views() iter.Seq[View] {
	return func(yield func(View) bool) {
		for _, view := range s.Parts {
			if !yield(view) {
				return
			}
		}
		yield(s.Global)
	}
}

// Retired reports whether the version before the newest one is retired in every partition.
func (s *State) Retired() bool {
	for view := range s.views() {
		if len(view.Live) > 1 {
			return false
		}
	}
	return true
}

// Guard returns the guard of a node's store that follows from the document.
func (s *State) Guard(self rt.NodeID, store []byte) Guard {
	is := s.Node(self)
	g := Guard{Newest: s.Number(), ReadFence: max(is.ReadFenced, s.Stable)}
	if bytes.Equal(is.Store, store) {
		g.Since, g.Synced = is.Since, is.Synced
		if is.Partly.Version == g.Newest {
			g.SyncedStep = is.Partly.Step
		}
	}
	if s.Migrating() && is.ReadFencing.Version == g.Newest {
		g.ReadFenceStep = is.ReadFencing.Step
	}
	g.Replacement = g.Synced == 0 && (is.Generation > 1 || !bytes.Equal(is.Store, store) && is.Generation > 0)
	return g
}

// nodes returns a predicate: whether has is true of a node's progress.
func (s *State) nodes(has func(NodeProgress) bool) func(rt.NodeID) bool {
	return func(id rt.NodeID) bool { return has(s.Node(id)) }
}

// lacks returns a predicate: whether a node is not in sync with the newest version, for partitions of a step.
func (s *State) lacks(step int) func(rt.NodeID) bool {
	return s.nodes(func(n NodeProgress) bool { return !n.synced(s.Number(), step) })
}

// allSynced reports whether all nodes of a set of the newest version are in sync, for partitions of a step.
// Then the set tolerates as many failures as the set before.
func (s *State) allSynced(set layout.Set, step int) bool {
	return !slices.ContainsFunc(set.Nodes, s.lacks(step))
}

// retired reports whether a set of the version before is retired, for partitions of a step: the nodes without
// a read fence are no read quorum. So no coordinator that knows only that version can find a read or a write
// quorum.
func (s *State) retired(set layout.Set, step int) bool {
	return !set.Reads(s.nodes(func(n NodeProgress) bool { return !n.readFenced(s.Number(), step) }))
}

// Stragglers returns the nodes that are neither lost nor in sync with the newest version.
func (s *State) Stragglers() []rt.NodeID {
	return slices.DeleteFunc(s.Layout.StorageNodes(),
		s.nodes(func(n NodeProgress) bool { return n.Lost || n.Synced >= s.Number() }))
}
