package diagnosis

import (
	"fmt"
	"slices"

	"granary/core/cluster/membership"
	"granary/core/layout/outage"
	"granary/core/lib/phrase"
	"granary/core/rt"
	"granary/core/service/members"
	"granary/core/service/nodeinfo"
	"granary/core/service/restart"
)

// EvaluateStop reports whether the given nodes can stop safely, assuming that no other node stops.
func EvaluateStop(f nodeinfo.Process, c membership.Status, nodes []rt.NodeID) StopCheck {
	stopping := func(id rt.NodeID) bool { return slices.Contains(nodes, id) }
	out := StopCheck{Nodes: members.NamesWhere(c, func(n membership.NodeStatus) bool { return stopping(n.ID) })}
	out.StoppedServices = listStoppedServices(c, stopping)
	switch names := connectingNodes(f, c); {
	case len(names) > 0:
		out.Impact, out.Until = "it is not yet known which requests", "this node is connected to "+phrase.JoinNames(
			names)
		return out
	case c.Layout == nil:
		out.OKToStop = true // no requests are served and no data is stored yet
		return out
	}

	effect := c.Needs.FailuresWithout(stopping)
	out.OKToStop = effect.IsZero()
	if !out.OKToStop {
		out.Impact, out.Until = effect.Text(len(c.Needs.Partitions)), stopPrecondition(c, stopping)
		if c.Needs.QuorumFailuresWithout(stopping).IsZero() {
			out.Until, out.Remedy = relayPrecondition(c, stopping)
		}
		return out
	}

	// Machines that share a key are in sync only for moments, until one replaces the other's store again.
	shared := map[rt.NodeID]bool{}
	for _, n := range c.Nodes {
		if n.KeyShared {
			shared[n.ID] = true
		}
	}
	if len(shared) == 0 {
		return out
	}
	effect = c.Needs.FailuresWithout(func(id rt.NodeID) bool { return stopping(id) || shared[id] })
	if !effect.IsZero() {
		names := members.NamesWhere(c, func(n membership.NodeStatus) bool { return n.KeyShared })
		out.OKToStop, out.Impact = false, effect.Text(len(c.Needs.Partitions))
		out.Until = "only one machine runs as " + phrase.JoinNames(names)
	}
	return out
}

// WithPermitDecision updates a successful check with the outcome of the request for stop permits, which keep
// other nodes from stopping at the same time. OKToStop becomes false if they were denied.
func (s StopCheck) WithPermitDecision(c membership.Status, d restart.StopDecision) StopCheck {
	s.OKToStop = d.Stops.IsZero()
	if s.OKToStop {
		return s
	}
	s.Impact, s.Until = d.Stops.Text(len(c.Needs.Partitions)), allConnected
	others := members.NamesWhere(c, func(n membership.NodeStatus) bool { return slices.Contains(d.Others, n.ID) })
	if len(others) > 0 {
		s.Until = fmt.Sprintf("the stop permit of %s has ended, which happens on restart or after %.0f minutes",
			phrase.JoinNames(others), restart.PermitTTL.Minutes())
	}
	return s
}

// stopPrecondition describes the condition under which the nodes could stop safely. It returns "" if they
// never can with the current layout.
func stopPrecondition(c membership.Status, stopping func(rt.NodeID) bool) string {
	if !outage.ForLayout(c.Layout).FailuresWithout(stopping).IsZero() {
		return ""
	}

	var list []string
	wait := func(isObstacle func(membership.NodeStatus) bool, one, more string) {
		// The state of a node that stops is irrelevant, and the stop may be meant to correct it.
		names := members.NamesWhere(c, func(n membership.NodeStatus) bool {
			return members.IsStorageNode(n) && !stopping(n.ID) && isObstacle(n)
		})
		if len(names) == 1 {
			list = append(list, names[0]+one)
		} else if len(names) > 1 {
			list = append(list, phrase.JoinNames(names)+more)
		}
	}
	wait(isOffline, " is online", " are online")
	wait(func(n membership.NodeStatus) bool { return n.Synced < c.Layout.Number },
		" has finished syncing", " have finished syncing")
	wait(func(n membership.NodeStatus) bool { return n.Disks.Full() }, " has free disk space", " have free disk space")
	wait(func(n membership.NodeStatus) bool { return n.Disks&membership.NoUsableDisk != 0 },
		" has a working disk", " have working disks")

	lacks := func(n outage.PartitionQuorums) bool { return len(n.Complete)+len(n.Partial) > 0 }
	if slices.ContainsFunc(c.Needs.Partitions, lacks) {
		list = append(list, "the other replicas are known to have all data")
	}
	if c.Change != nil {
		list = append(list, fmt.Sprintf("the migration to layout version %d has finished", c.Change.To))
	}

	if len(list) == 0 {
		return "the nodes that are marked lost are replaced"
	}
	return phrase.JoinNames(list)
}
