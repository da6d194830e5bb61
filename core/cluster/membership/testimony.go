package membership

import (
	"maps"
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// testimony is what the last document of a member has, and this node's does not, of what cannot be undone.
type testimony struct {
	removed map[rt.NodeID]bool
	number  uint64 // of a newer layout; 0 for none
	layout  layout.Hash
}

// jury returns the members whose majority this node believes about another one, or about a layout if node is
// zero: the judges, without itself and those that it has not reached for a long time.
func (c *Cluster) jury(ours document, node rt.NodeID) layout.Set {
	return ours.judges(node).Without(func(id rt.NodeID) bool {
		return id == c.env.Self() || c.absentFor(id, lossAfter)
	})
}

// hear returns which members of a peer's document this node believes to be removed, and whether it believes
// in its layout.
//
//   - A removal needs this node's consent, given to the peer lately, or the word of a majority.
//   - A layout that follows the present one may come from any member, as an operator may apply it at any. It
//     must keep a majority of the voters, or this node must have accepted it as one of them. Any other layout
//     needs the word of a majority: this node has missed versions, or the peer lies.
//
// If this node does not believe a peer, it asks the others at once.
func (c *Cluster) hear(from rt.NodeID, ours, theirs document) (removed map[rt.NodeID]bool, newLayout bool) {
	said := testimony{removed: map[rt.NodeID]bool{}}
	if theirs.Newer(ours.Layouts) {
		said.number, said.layout = theirs.Number(), theirs.Layout.Hash()
	}
	removed = map[rt.NodeID]bool{}
	for id, m := range theirs.Members.All() {
		if m.Removed {
			removed[id] = ours.removed(id) || c.consented(from, id)
			said.removed[id] = !removed[id]
		}
	}
	c.lock.Lock()
	before := c.testimony[from]
	c.testimony[from] = said
	all := maps.Clone(c.testimony)
	c.lock.Unlock()

	doubt := false
	for id := range theirs.Members.All() {
		if said.removed[id] {
			removed[id] = c.testified(ours, id, all)
			doubt = doubt || !removed[id] && !before.removed[id]
		}
	}
	newLayout = said.number > 0 && (c.follows(ours, theirs.Layout, said.layout) ||
		c.jury(ours, rt.NodeID{}).Writes(func(judge rt.NodeID) bool {
			return all[judge].layout == said.layout || all[judge].number > said.number
		}))
	doubt = doubt || said.number > 0 && !newLayout && before.layout != said.layout
	if doubt {
		others := slices.DeleteFunc(slices.Clone(c.jury(ours, rt.NodeID{}).Nodes), in([]rt.NodeID{from}))
		c.exchangeWith(others, false)
	}
	return removed, newLayout
}

// testified reports whether a majority says that a node is removed. Without this node, one member may be a
// majority. Its word about a storage node then counts as a request for consent.
func (c *Cluster) testified(ours document, node rt.NodeID, all map[rt.NodeID]testimony) bool {
	jury := c.jury(ours, node)
	witnesses := slices.DeleteFunc(slices.Clone(jury.Nodes), func(id rt.NodeID) bool {
		return !all[id].removed[node]
	})
	if len(witnesses) == 0 || !jury.Writes(in(witnesses)) {
		return false
	}
	r := c.newRequest(witnesses[0], node)
	return len(witnesses) > 1 || !r.Stores || c.grant(r)
}

// follows reports whether a version is the next one, and either keeps a majority of the voters or was
// accepted by this one. So no lie alone hands the cluster to other nodes.
func (c *Cluster) follows(ours document, v *layout.Version, hash layout.Hash) bool {
	if v.Number != ours.Number()+1 || v.Parent != ours.Layout.Hash() {
		return false
	}
	if ours.judges(rt.NodeID{}).Writes(v.Stores) {
		return true
	}
	accepted := c.accepted(ours)
	return accepted != nil && accepted.Hash() == hash
}
