package block

import (
	"slices"

	"granary/core/cluster/migration"
	"granary/core/rt"
	"granary/core/store/block/local"
	"granary/core/store/block/transfer"
)

// writeLinks describes the coordinator's links to the replicas of a block. With only replicas set, every replica is
// sent a copy directly.
type writeLinks struct {
	// replicas holds the replicas of all live sets, nearest first.
	replicas []rt.NodeID
	// AcceptsFragments reports whether a fragment quorum may rely on a replica. It is nil if the block must be sent
	// as copies.
	acceptsFragments func(rt.NodeID) bool
	// classes holds the class of the link to each replica. It is nil unless the uplink should be spared.
	classes []transfer.LinkClass
	// preferred is the replica that should forward the block, if any must. It is one of forwarderCandidates.
	preferred rt.NodeID
}

// inClass returns the replicas of one class, nearest first.
func (l writeLinks) inClass(class transfer.LinkClass) (nodes []rt.NodeID) {
	for i, c := range l.classes {
		if c == class {
			nodes = append(nodes, l.replicas[i])
		}
	}
	return nodes
}

// writePlan describes in which form and on which route a block is sent to its replicas.
type writePlan struct {
	transfer.Route
	// The block is cut into n fragments, of which k restore it. Both are 0 if it is sent as copies.
	k, n int
}

// planWrite decides whether a block is sent as copies or as fragments, which replicas receive it directly, and which
// one forwards it to the others. The direct targets always suffice to make the write durable (invariant 13).
//
// It is a pure function of its arguments, and does not modify them.
func planWrite(view migration.View, links writeLinks) writePlan {
	all := len(links.replicas)
	plan := writePlan{Route: transfer.Route{
		Targets:   links.replicas,
		Direct:    all,
		Forwarder: transfer.NoForwarder,
		Urgent:    all,
	}}

	// Each replica gets a different fragment, so none can be forwarded, and the quorum may need all of them.
	if links.acceptsFragments != nil {
		plan.k, plan.n = fragmentCode(view, links.acceptsFragments)
		if plan.k > 0 {
			return plan
		}
	}

	// During a migration every live set needs its own quorum, so no copy is treated as a spare.
	if len(view.Live) > 1 {
		return plan
	}
	set := view.Live[0]
	plan.Urgent = set.Write
	remote := forwarderCandidates(view, links)
	if !slices.Contains(remote, links.preferred) {
		return plan
	}

	// Nearby replicas cost the uplink nothing. Add remote ones, the forwarder first, until there is a quorum. If
	// that takes all connected replicas, forwarding would save nothing.
	near := links.inClass(transfer.Near)
	connected := len(near) + len(remote)
	others := slices.DeleteFunc(remote, func(id rt.NodeID) bool { return id == links.preferred })
	ordered := slices.Concat(near, []rt.NodeID{links.preferred}, others, links.inClass(transfer.Offline))
	for direct := len(near) + 1; direct < connected; direct++ {
		if set.HasWriteQuorum(func(id rt.NodeID) bool { return slices.Contains(ordered[:direct], id) }) {
			plan.Targets = ordered
			plan.Direct = direct
			plan.Forwarder = len(near)
			break
		}
	}
	return plan
}

// forwarderCandidates returns the replicas that could forward a block, nearest first. There are none during a
// migration, if only one replica is remote, or if the quorum needs no remote replica.
func forwarderCandidates(view migration.View, links writeLinks) []rt.NodeID {
	near, remote := links.inClass(transfer.Near), links.inClass(transfer.Remote)
	isNear := func(id rt.NodeID) bool { return slices.Contains(near, id) }
	if len(view.Live) > 1 || len(remote) < 2 || view.Live[0].HasWriteQuorum(isNear) {
		return nil
	}
	return remote
}

// fragmentCode returns the code with which the replicas of a view can be sent fragments: k, and the number of
// positions. Both are 0 if the live sets do not share a k, or if the replicas that satisfy accepts are no fragment
// quorum.
func fragmentCode(view migration.View, accepts func(rt.NodeID) bool) (k, n int) {
	k = view.Live[0].Code.Data
	for _, set := range view.Live {
		// A node is sent only the fragment of its newest set. It counts in an older set only if it has the same
		// position there.
		usable := func(id rt.NodeID) bool {
			sent, isReplica := local.AssignedHolding(view, id)
			return isReplica && sent == local.HoldingInSet(set, id) && accepts(id)
		}
		if set.Code.Data != k || !set.HasFragmentQuorum(usable) {
			return 0, 0
		}
		n = max(n, len(set.Code.Holders))
	}
	return k, n
}
