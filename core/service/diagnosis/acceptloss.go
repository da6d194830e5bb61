package diagnosis

import (
	"fmt"
	"slices"

	"granary/core/cluster/membership"
	"granary/core/lib/phrase"
	"granary/core/rt"
	"granary/core/service/members"
)

// lossCaveat follows the advice to accept a loss. It ends the same sentence, so that an alert that is shortened has
// either both or neither.
const lossCaveat = ", but recent writes, deletions and revocations may then be undone."

// awaitedNodes are the offline nodes for which a quorum is waiting.
type awaitedNodes []membership.NodeStatus

// findAwaitedNodes decides whether accepting a loss would help. It returns the offline members of every live quorum
// set that has too few nodes online. The result is empty if the cluster can work without its offline nodes, and can
// therefore also replace them, or if this node has probably been removed.
//
// A quorum shrinks only when fewer nodes remain than it needs, so it waits until the loss of all its offline members
// has been accepted.
func findAwaitedNodes(c membership.Status) awaitedNodes {
	if !slices.ContainsFunc(c.Nodes, isOffline) || RefusalRemedy(c) != "" {
		return nil
	}
	isOnline, isAwaited := map[rt.NodeID]bool{}, map[rt.NodeID]bool{}
	for _, n := range c.Nodes {
		isOnline[n.ID] = n.Connected || n.TooOld // which needs only the new program
	}
	for _, quorums := range append(slices.Clip(c.Needs.Partitions), c.Needs.Global) {
		for _, quorum := range quorums.Write {
			if quorum.Set.HasWriteQuorum(func(id rt.NodeID) bool { return isOnline[id] }) {
				continue
			}
			for _, id := range quorum.Set.Nodes {
				isAwaited[id] = true
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n membership.NodeStatus) bool {
		return !isOffline(n) || n.TooOld || !isAwaited[n.ID]
	})
}

func isOffline(n membership.NodeStatus) bool { return !n.Connected && !n.Lost }

func (nodes awaitedNodes) contains(id rt.NodeID) bool {
	return slices.ContainsFunc(nodes, func(n membership.NodeStatus) bool { return n.ID == id })
}

// isOnly reports whether accepting the loss of one node would restore all quorums.
func (nodes awaitedNodes) isOnly(id rt.NodeID) bool { return len(nodes) == 1 && nodes[0].ID == id }

func (nodes awaitedNodes) joinNames() string {
	return phrase.JoinNames(members.NamesWhere(membership.Status{Nodes: nodes}, isOffline))
}

// lossRemedy returns the advice to accept the loss of the nodes. There must be at least one.
func (nodes awaitedNodes) lossRemedy() string {
	if len(nodes) == 1 {
		return fmt.Sprintf("If %s is permanently lost, `granary node accept-loss %s` lets the cluster continue "+
			"without it and the data that only it held", nodes.joinNames(), nodes[0].ID.Short()) + lossCaveat
	}
	return fmt.Sprintf("Only if each of %s is permanently lost, `granary node accept-loss NODE` for all of them "+
		"lets the cluster continue without the data that only they held", nodes.joinNames()) + lossCaveat
}

// DescribeLossBenefit tells an operator who is about to accept the loss of a node what that would achieve.
func DescribeLossBenefit(c membership.Status, id rt.NodeID) string {
	switch awaited := findAwaitedNodes(c); {
	case RefusalRemedy(c) != "":
		return RefusalRemedy(c)
	case awaited.isOnly(id):
		return "the cluster could then continue without this node, which must never be started again"
	case awaited.contains(id):
		return fmt.Sprintf("this alone does not help, because the cluster is waiting for %s: first bring back every "+
			"node that can return", awaited.joinNames())
	}
	return "no quorum is waiting for this node, so this is needed only if a job or a command has advised it: to " +
		"replace the node, run granary node invite --replace " + id.Short()
}
