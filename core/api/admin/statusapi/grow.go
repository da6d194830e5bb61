package statusapi

import "granary/core/cluster/membership"

// singleReplicaWarning explains why data has only one replica and how to add more. It returns "" if the data
// is replicated.
func singleReplicaWarning(c membership.Status) string {
	const (
		lost   = "only one replica: an object is lost if its node is lost; "
		invite = "granary switches to three replicas automatically: see granary node invite"
	)
	switch {
	case c.Layout.Params.Replicas > 1 && c.Before != nil && c.Before.Params.Replicas == 1:
		return "some data has only one replica until the new nodes have copied it: see granary job list on " +
			"those nodes"
	case c.Layout.Params.Replicas > 1:
		return ""
	case c.Growth == nil:
		return lost + "once three nodes have joined, run granary layout params --replicas 3, then granary " +
			"layout apply"
	case c.Growth.Plain:
		return lost + "the data is encrypted, but a new node has no key: give that node a key and an empty data " +
			"directory, or, once three nodes have joined, run granary layout params --replicas 3, then " +
			"granary layout apply"
	case c.Growth.Missing > 1:
		return lost + "once two more nodes have joined, " + invite
	case c.Growth.Missing == 1:
		return lost + "once one more node has joined, " + invite
	}
	return lost + "granary switches to three replicas once the new nodes are connected, if they have space for " +
		"all data: see granary layout simulate --replicas 3"
}
