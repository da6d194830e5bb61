package membership

import (
	"maps"
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// unconfirmedClaims holds the irreversible changes (removals and a newer layout) that a peer's last document
// contained but this node has not accepted.
type unconfirmedClaims struct {
	removed map[rt.NodeID]bool
	number  uint64 // version number of the newer layout; 0 if none
	layout  layout.Hash
}

// witnessQuorum returns the quorum set whose majority this node trusts about the removal of node, or about a
// layout if node is zero. It consists of the voters other than this node and the ones unreachable for
// lossTimeout. If that leaves none, it consists of all voters.
func (f *gossipFilter) witnessQuorum(ours document, node rt.NodeID) layout.QuorumSet {
	return ours.votersExcept(node).WithoutLostNodes(func(id rt.NodeID) bool {
		return id == f.env.Self() || f.peers.unreachableFor(id, lossTimeout)
	})
}

// confirmIrreversibleChanges decides which irreversible changes in a peer's document this node accepts. It returns the
// accepted removals and whether the peer's newer layout is accepted.
//
//   - A removal requires either this node's recent consent, given to that peer, or confirmation by a
//     majority.
//   - The direct successor of the current layout may come from any member, since an operator can apply it on
//     any node. It must retain a majority of the voters, or this node must have accepted it as a voter. Any
//     other layout requires confirmation by a majority, because either this node has missed versions or the
//     peer is lying. A voter that has no other voter left to ask believes the peer.
//
// If a claim is unconfirmed, this node immediately gossips with the other voters.
func (f *gossipFilter) confirmIrreversibleChanges(from rt.NodeID, ours, theirs document) (removed map[rt.NodeID]bool,
	newLayout bool) {
	claims := unconfirmedClaims{removed: map[rt.NodeID]bool{}}
	if theirs.NewerThan(ours.Layouts) {
		claims.number, claims.layout = theirs.NewestNumber(), theirs.Layout.Hash()
	}
	removed = map[rt.NodeID]bool{}
	for id, m := range theirs.Members.All() {
		if m.Removed {
			removed[id] = ours.isRemoved(id) || f.consents.hasConsented(from, id)
			claims.removed[id] = !removed[id]
		}
	}
	f.lock.Lock()
	before := f.claims[from]
	f.claims[from] = claims
	all := maps.Clone(f.claims)
	f.lock.Unlock()

	unconfirmed := false
	for id := range theirs.Members.All() {
		if claims.removed[id] {
			removed[id] = f.isRemovalConfirmed(ours, id, all)
			if !removed[id] && !before.removed[id] {
				unconfirmed = true
			}
		}
	}
	newLayout = claims.number > 0 &&
		(f.isSafeSuccessor(ours, theirs.Layout, claims.layout) || f.isLayoutConfirmed(ours, from, all))
	if claims.number > 0 && !newLayout && before.layout != claims.layout {
		unconfirmed = true
	}
	if unconfirmed {
		others := slices.DeleteFunc(slices.Clone(f.witnessQuorum(ours, rt.NodeID{}).Nodes),
			containedIn([]rt.NodeID{from}))
		f.startGossip(others, false)
	}
	return removed, newLayout
}

// isLayoutConfirmed reports whether a majority of the witnesses confirms the layout that a peer claims, or whether this
// node is a voter without witnesses. Such a node may have chosen that layout itself, and lost the vote with its store.
//
// A liar gains nothing from the exception. It could as well forge a successor that adds itself to the voters, and would
// then be the only witness.
func (f *gossipFilter) isLayoutConfirmed(ours document, from rt.NodeID, all map[rt.NodeID]unconfirmedClaims) bool {
	quorum, claimed := f.witnessQuorum(ours, rt.NodeID{}), all[from]
	isOnlyVoterLeft := slices.Contains(quorum.Nodes, f.env.Self()) && !slices.Contains(quorum.Nodes, from)
	if isOnlyVoterLeft && !ours.progressOf(from).Lost {
		return true
	}
	return quorum.HasWriteQuorum(func(judge rt.NodeID) bool {
		return all[judge].layout == claimed.layout || all[judge].number > claimed.number
	})
}

// isRemovalConfirmed reports whether a majority of the witnesses claims that node was removed. Because this
// node is excluded, a single member can be a majority; its claim about a storage node is then subject to the
// same limit as a request for consent.
func (f *gossipFilter) isRemovalConfirmed(ours document, node rt.NodeID, all map[rt.NodeID]unconfirmedClaims) bool {
	quorum := f.witnessQuorum(ours, node)
	witnesses := slices.DeleteFunc(slices.Clone(quorum.Nodes), func(id rt.NodeID) bool {
		return !all[id].removed[node]
	})
	if len(witnesses) == 0 || !quorum.HasWriteQuorum(containedIn(witnesses)) {
		return false
	}
	r := f.consents.newRemovalRequest(witnesses[0], node)
	return len(witnesses) > 1 || !r.Stores || f.consents.grantRemovalRequest(r)
}

// isSafeSuccessor reports whether v directly follows the current version and either retains a majority of the
// voters or was accepted by this node as a voter. A forged layout alone therefore cannot hand the cluster to
// other nodes, unless all voters are lost.
func (f *gossipFilter) isSafeSuccessor(ours document, v *layout.Version, hash layout.Hash) bool {
	if v.Number != ours.NewestNumber()+1 || v.Parent != ours.Layout.Hash() {
		return false
	}
	if voters := ours.votersExcept(rt.NodeID{}); len(voters.Nodes) == 0 || voters.HasWriteQuorum(v.IsStorageNode) {
		return true
	}
	accepted := f.acceptedVersion(ours)
	return accepted != nil && accepted.Hash() == hash
}
