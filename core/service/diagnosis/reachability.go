package diagnosis

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/layout/outage"
	"granary/core/lib/phrase"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/service/members"
	"granary/core/service/nodeinfo"
	"granary/core/service/warning"
)

// PortCheck is the result of the inviting node's attempt to connect to a node that has just joined.
type PortCheck struct {
	By      string `json:"by"`                // name of the inviting node
	Address string `json:"address,omitempty"` // the advertised address that it dialled
	// Result is open, closed, or unknown if the inviting node could not be asked.
	Result string `json:"result"`
	Reason string `json:"reason,omitempty"` // why the result is closed or unknown
}

// relayName returns the name of the member that relays this node's calls to n, or "" if there is none.
func relayName(c membership.Status, n membership.NodeStatus) string {
	if n.Path.Relay.IsZero() {
		return ""
	}
	return members.Namer(c)(n.Path.Relay)
}

// connectionError returns the last connection error of an offline member as one line, or "" if there is none.
func connectionError(n membership.NodeStatus) string {
	if n.ConnectionError == nil || n.Removed {
		return ""
	}
	return strings.ReplaceAll(n.ConnectionError.Error(), "\n", ": ")
}

// OfflineReason returns the cause of the warning about an offline member, given its Node.ConnectionError.
func OfflineReason(connectionError string) string {
	if connectionError != "" {
		return fmt.Sprintf("The last connection error was %q.", connectionError)
	}
	return "This node has no connection to it."
}

// RefusalRemedy returns the advice for a node that lacks a quorum while running members refuse it, and "" for
// any other node. It replaces the advice to accept a loss, with which a removed node would form a second
// cluster.
func RefusalRemedy(c membership.Status) string {
	names := members.NamesWhere(c, func(n membership.NodeStatus) bool {
		return !n.Connected && !n.Lost && !n.Removed && errors.Is(n.ConnectionError, rpc.ErrNotAdmitted)
	})
	if c.Undecided == "" || len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("Node %s is running but refuses this node, which has probably been removed or replaced. To "+
		"check, run `granary node list` on %[1]s. If so, stop this node, and do not declare the others lost.\n"+
		"If %[1]s has lost its data instead, let it rejoin with a token from `granary node invite`.", names[0])
}

// offlineGatewayWarnings returns a warning for each offline member without partitions, except a storage node that has
// been taken out of the layout. It has a kind of its own, because unlike node-offline it is never the cause of missing
// replicas. A gateway needs no role, since it serves clients as soon as it has joined.
func offlineGatewayWarnings(c membership.Status) (list health.Warnings) {
	for _, n := range c.Nodes {
		if n.Connected || n.TooOld || n.Partitions > 0 || n.Lost || n.Removed {
			continue
		}
		isOwnRole := func(r layout.Role) bool { return r.Node == n.ID }
		hasRole := slices.ContainsFunc(c.Roles, isOwnRole) || slices.ContainsFunc(c.Layout.Roles, isOwnRole)
		if isRetired := !hasRole && n.Synced > 0; isRetired {
			continue
		}

		removal := fmt.Sprintf("`granary node remove %s`", n.ID.Short())
		if hasRole {
			removal = fmt.Sprintf("`granary layout remove %s`, `granary layout apply` and, once that has finished, %s",
				n.ID.Short(), removal)
		}
		noun := "gateway"
		if n.Capacity > 0 {
			noun = "node"
		}
		zone := ""
		if n.Zone != "" { // a member without a role has none
			zone = fmt.Sprintf(" (zone %s)", n.Zone)
		}
		list.Add(health.Warning{
			Kind:    warning.GatewayOffline,
			Subject: n.ID.String(),
			Title:   fmt.Sprintf("%s %s%s is offline", noun, members.DisplayName(n), zone),
			Cause: OfflineReason(connectionError(n)) + " It has no partitions, but its clients are not served, and " +
				"rolling restarts and upgrades wait for it.",
			Remedy: "Bring it back online.\nIf it is no longer needed, run " + removal + ".",
		})
	}
	return list
}

// connectionWarnings returns warnings about relays that are single points of failure, and about pairs of
// running nodes that are not connected.
func connectionWarnings(f nodeinfo.Process, c membership.Status) (list health.Warnings) {
	if len(c.Needs.Links) == 0 {
		return nil
	}

	name, survey := members.Namer(c), c.Needs.FaultTolerance()
	for _, l := range survey.Losses {
		subject := "node " + name(l.Node)
		if l.Node.IsZero() {
			subject = "zone " + string(l.Zone)
		}
		reportedAsNode := l.Node.IsZero() && slices.ContainsFunc(survey.Losses, func(o outage.LossImpact) bool {
			return o.Zone == l.Zone && !o.Node.IsZero() && o.Disconnects
		})
		relays := slices.ContainsFunc(c.Needs.Links, func(link outage.IndirectLink) bool {
			return slices.ContainsFunc(link.Relays, c.Needs.LostBy(l))
		})
		if l.Disconnects && relays && !reportedAsNode {
			list.Add(health.Warning{
				Kind:    warning.SingleRelay,
				Subject: subject,
				Title:   fmt.Sprintf("%s is a single point of failure", subject),
				Cause:   "The nodes without an open port reach each other only through it.",
				Remedy:  "Open the peer port of a node in another zone.",
			})
		}
	}

	var pairs []string
	for _, l := range c.Needs.Links {
		if len(l.Relays) == 0 && !hasFailingLink(c.FailingLinks, l.A, l.B) {
			pairs = append(pairs, name(l.A)+" and "+name(l.B))
		}
	}
	if len(pairs) > 0 && f.Uptime >= ConnectGracePeriod {
		more := ""
		if len(pairs) > 1 {
			more = fmt.Sprintf(", nor %s %s", phrase.Agree(int64(len(pairs)-1), "is", "are"),
				phrase.Count(int64(len(pairs)-1), "more pair"))
		}
		list.Add(health.Warning{
			Kind:   warning.NodesDisconnected,
			Title:  fmt.Sprintf("nodes %s are running but not connected to each other%s", pairs[0], more),
			Cause:  "They have no direct connection, and no other node relays between them.",
			Remedy: "Check their addresses, firewalls and networks.",
		})
	}
	return list
}

// relayPrecondition explains a stop that would leave enough nodes running, but not connected to each other. It
// returns either the condition to wait for, or the remedy if waiting cannot help.
func relayPrecondition(c membership.Status, stopping func(rt.NodeID) bool) (until, remedy string) {
	if len(c.FailingLinks) > 0 {
		return failingLinkPrecondition(c), ""
	}
	if slices.ContainsFunc(c.Needs.Links, func(l outage.IndirectLink) bool { return len(l.Relays) == 0 }) {
		return allConnected, ""
	}
	candidates := members.NamesWhere(c, func(n membership.NodeStatus) bool {
		return !n.NoOpenPort && !n.Removed && !n.Lost && !stopping(n.ID)
	})
	if len(candidates) > 0 {
		return "the nodes without an open port can use " + phrase.JoinList(candidates, " or ") + " as a relay", ""
	}
	return "", "the other nodes have no open port, and could not reach each other: open the peer port of one of them"
}

// allConnected is the precondition of a stop that missing connections make unsafe.
const allConnected = "all nodes are connected to each other"
