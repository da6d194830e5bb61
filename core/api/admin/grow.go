package admin

import "granary/core/cluster/membership"

// singleReplicaWarning explains why data has only one replica and how to add more. It returns "" if the data
// is replicated.
func singleReplicaWarning(c membership.Status) string {
	const (
		lost   = "one copy: an object is lost with the node that holds it; "
		invite = "granary makes three copies by itself: see granary node invite"
	)
	switch {
	case c.Layout.Params.Replicas > 1 && c.Before != nil && c.Before.Params.Replicas == 1:
		return "one copy of some data, until the new nodes have copied it: see granary job list there"
	case c.Layout.Params.Replicas > 1:
		return ""
	case c.Growth == nil:
		return lost + "once three nodes have joined, granary layout params --replicas 3, then granary " +
			"layout apply"
	case c.Growth.Plain:
		return lost + "it is encrypted, and a new node has no key: give it one, with an empty folder; or " +
			"once three nodes have joined, granary layout params --replicas 3, then granary layout apply"
	case c.Growth.Missing > 1:
		return lost + "once two more nodes have joined, " + invite
	case c.Growth.Missing == 1:
		return lost + "once one more node has joined, " + invite
	}
	return lost + "granary makes three copies once the new nodes are connected, if they have room for " +
		"all data: see granary layout simulate --replicas 3"
}
