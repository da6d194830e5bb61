package migration

import (
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// firstFences returns the migration steps to the newest version up to which one node, and up to which two
// nodes have read-fenced the version before.
func (s *State) firstFences() (one, two int) {
	if !s.Migrating() {
		return 0, 0
	}
	for _, id := range s.Before.StorageNodes() {
		step := 0
		switch n := s.Node(id); {
		case n.ReadFenced >= s.Number():
			step = layout.LastStep
		case n.ReadFencing.Version == s.Number():
			step = n.ReadFencing.Step
		}
		one, two = max(one, step), max(two, min(one, step))
	}
	return one, two
}

// fenced reports whether a node has read-fenced the version before, for partitions of a step with this set of
// the newest version. That node found the set readable. The word of one node counts only while that is so: it
// may be a lie.
func (s *State) fenced(newest layout.Set, step int) bool {
	return step <= s.fencedByTwo || step <= s.fencedByOne && s.readable(newest, step)
}

// readable reports whether a write quorum of a set of the newest version is in sync.
func (s *State) readable(newest layout.Set, step int) bool {
	lacks := s.lacks(step)
	return newest.Writes(func(id rt.NodeID) bool { return !lacks(id) })
}

// FenceableStep returns the migration step up to which a node may read-fence the version before; 0 if none,
// or if it has done so already. layout.LastStep stands for all of them.
//
// Three conditions hold up to that step. All sets of the newest version are readable. Every register that can
// have been decided without the new voters is transferred to them. No straggler is worth waiting for.
func (s *State) FenceableStep(self rt.NodeID, reachable, waitsFor func(rt.NodeID) bool) (step int) {
	if !s.Migrating() || s.Node(self).ReadFenced >= s.Number() {
		return 0
	}
	before := s.globalSet(s.Before)
	transferred := s.nodes(func(n NodeProgress) bool { return n.RegistersTransferred >= s.Number() })
	if !slices.Contains(before.Nodes, self) || !before.Reads(transferred) {
		return 0
	}
	first := layout.LastStep + 1 // the first step that is not ready
	for view := range s.views() {
		if newest := view.Live[len(view.Live)-1]; view.Step < first && !s.fenced(newest, view.Step) &&
			!s.ready(view, reachable, waitsFor) {
			first = view.Step
		}
	}
	if step = first - 1; s.Node(self).readFenced(s.Number(), step) {
		return 0
	}
	return step
}

// ready reports whether a node may read-fence the set before for a partition, if no node has done so yet. The
// newest set must be readable: a write quorum of it is in sync. If it has stragglers, a read quorum of its
// other nodes must be reachable.
func (s *State) ready(v View, reachable, waitsFor func(rt.NodeID) bool) bool {
	newest, lacks := v.Live[len(v.Live)-1], s.lacks(v.Step)
	if !s.readable(newest, v.Step) {
		return false
	}
	stragglers := slices.DeleteFunc(slices.Clone(newest.Nodes), func(id rt.NodeID) bool { return !lacks(id) })
	return len(stragglers) == 0 ||
		!slices.ContainsFunc(stragglers, waitsFor) && s.answers(newest, v.Step, reachable)
}

// ReadsBlocked reports whether reads of any partition fail that would succeed if the migration went on: the
// set of the version before has no reachable read quorum, and the newest set has one.
func (s *State) ReadsBlocked(reachable func(rt.NodeID) bool) bool {
	if !slices.ContainsFunc(s.Before.StorageNodes(), func(id rt.NodeID) bool { return !reachable(id) }) {
		return false
	}
	for view := range s.views() {
		if view.ReadSet().Version < view.Layout && !s.answers(view.Live[0], view.Step, reachable) &&
			s.answers(view.Live[1], view.Step, reachable) {
			return true
		}
	}
	return false
}

// answers reports whether a set has a read quorum of nodes that are reachable and hold all acknowledged data,
// for partitions of a step.
func (s *State) answers(set layout.Set, step int, reachable func(rt.NodeID) bool) bool {
	return set.Reads(func(id rt.NodeID) bool { return reachable(id) && s.Node(id).holds(set.Version, step) })
}
