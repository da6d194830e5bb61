package migration

import (
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// Share is a partition, or the global tables, that a node has to hold, with the sources of its data.
type Share struct {
	Set   layout.Set // the sources
	self  rt.NodeID
	knows bool // the node's own data counts as one source
	fresh bool // but only together with another source
	held  bool // the node holds all data already
}

// Share returns the share of a partition with this view; ok is false if the node does not have to hold it.
//
// The node copies the data from a read quorum of the view's read set, and then holds all that was
// acknowledged. It counts itself as a source if its own data is complete enough:
//   - In the set of g.Version, or of a later one, each member has stored all that it acknowledged since that
//     version was chosen. A replaced store is the exception.
//   - Data that was acknowledged before is complete at each member that is in sync.
func (g Pending) Share(self rt.NodeID, v View) (s Share, ok bool) {
	set := v.ReadSet()
	held := g.Version == g.Newest && StepsDone{g.Newest, g.Step}.covers(v.Layout, v.Step)
	s = Share{Set: set, self: self, held: held}
	member := slices.Contains(set.Nodes, self)
	s.fresh = set.Version >= g.Version && !g.Replaced
	s.knows = s.fresh || set.Version < g.Version && g.Synced >= set.Version && member
	return s, slices.ContainsFunc(v.Live, func(live layout.Set) bool {
		return live.Version == g.Version && slices.Contains(live.Nodes, self)
	})
}

// Done reports whether the node has copied the share from enough sources; copied says from which. A share
// that the node already reported as held is done, whatever its set is now. The only replica of a partition
// has no sources: its own data is all there is. If fewer sources are left than a quorum needs, all of them
// are enough.
func (s Share) Done(copied func(rt.NodeID) bool) bool {
	others, from := 0, 0
	for _, id := range s.Set.Nodes {
		if id == s.self {
			continue
		}
		if others++; copied(id) {
			from++
		}
	}
	if from == others || s.held {
		return true
	}
	return s.Set.Reads(func(id rt.NodeID) bool {
		if id == s.self {
			return s.knows
		}
		return copied(id)
	}) && (from > 0 || !s.fresh)
}
