package diagnosis

import (
	"fmt"

	"granary/core/cluster/membership"
	"granary/core/service/health"
	"granary/core/service/members"
	"granary/core/service/warning"
)

// isReplicated reports whether the live layout keeps more than one replica.
func isReplicated(c membership.Status) bool { return c.Layout != nil && c.Layout.Params.Replicas > 1 }

// singleReplicaWarnings explains why data has only one replica, if that is the case, and how to add more.
func singleReplicaWarnings(c membership.Status) (list health.Warnings) {
	const (
		automatic = "granary switches to three replicas automatically. To add a node, run `granary node invite`."
		manual    = "run `granary layout params --replicas 3`, see with `granary layout plan` whether each has " +
			"room for all data, and then run `granary layout apply`."
	)
	w := health.Warning{
		Kind:  warning.SingleReplica,
		Title: "the data has only one replica",
		Cause: "If a node or a disk is lost, its objects can only be restored from a backup.",
	}
	switch {
	case isReplicated(c) && c.Before != nil && c.Before.Params.Replicas == 1:
		w.Title = "some data has only one replica"
		w.Cause = "The new nodes are still copying it."
		w.Remedy = "Keep all nodes online. To see the progress, run `granary job list` on the new nodes."
	case isReplicated(c):
		return nil
	case c.Growth == nil:
		w.Remedy = "For more replicas, add nodes. Once three nodes have joined, " + manual
	case c.Growth.Plain:
		w.Cause += " The data is encrypted, and is not replicated automatically because a new node has no key."
		w.Remedy = "Give the new node a key and an empty data directory. To accept an unencrypted replica " +
			"instead, wait until three nodes have joined, " + manual
	case c.Growth.Missing > 1:
		w.Remedy = "Once two more nodes have joined, " + automatic
	case c.Growth.Missing == 1:
		w.Remedy = "Once one more node has joined, " + automatic
	default:
		w.Remedy = "Keep the new nodes connected. The cluster then switches to three replicas, if they have " +
			"space for all data. To check that, run `granary layout params --replicas 3`, and then " +
			"`granary layout plan`."
	}

	// A node loses its staged role through layout revert, and then no longer counts as having joined.
	gateways := members.NamesWhere(c, func(n membership.NodeStatus) bool { return !n.Removed && n.Capacity == 0 })
	if c.Growth != nil && c.Growth.Missing > 0 && len(gateways) > 0 {
		w.Remedy += " A gateway counts only after `granary layout assign NODE --zone ZONE --capacity SIZE`."
	}

	// Running a single node is a choice, not a fault. If it lacks a recent backup, another warning reports that.
	if len(members.NamesWhere(c, func(n membership.NodeStatus) bool { return !n.Removed })) == 1 {
		w.Severity = warning.Note
	}
	list.Add(w)
	return list
}

// reducedReplicaWarnings reports a layout that has fewer replicas than its owner chose, or than its nodes should keep.
func reducedReplicaWarnings(c membership.Status) (list health.Warnings) {
	live := c.Layout.Params
	w := health.Warning{
		Kind:  warning.FewReplicas,
		Title: fmt.Sprintf("the data has %s instead of %d", FormatReplicas(live.Replicas), live.WantedReplicas),
		Cause: "Too few nodes remained when one was removed.",
	}
	switch nodes := len(listStorageNodes(c, c.Roles)); {
	case canRestoreReplicas(c):
		w.Kind = warning.ReplicasRestorable
		w.Cause += fmt.Sprintf(" There are enough for %d now.", c.Params.Replicas)
		w.Remedy = fmt.Sprintf("See with `granary layout plan` whether they have room, and then run %s. To keep fewer "+
			"for good, first run `granary layout params --replicas %d`.", applyLayout.Quoted(), live.Replicas)
		w.Actions = []warning.Action{applyLayout}
	case live.Replicas == 1: // singleReplicaWarnings reports it
		return nil
	case live.WantedReplicas > 0:
		w.Remedy = fmt.Sprintf("To restore them, add nodes with %s.", addNode.Quoted())
		w.Actions = []warning.Action{addNode}
	case live.Replicas == 2 && c.Params.Replicas == 2 && nodes > 2 && !live.HasCode():
		w.Title = fmt.Sprintf("%d nodes keep only two replicas", nodes)
		w.Cause = "Some writes fail while any of them is off."
		w.Remedy = "To survive that, run `granary layout params --replicas 3`, and then `granary layout plan`."
	default:
		return nil
	}
	list.Add(w)
	return list
}
