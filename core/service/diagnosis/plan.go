package diagnosis

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/lib/phrase"
	"granary/core/rt"
	"granary/core/service/members"
	"granary/core/service/warning"
)

// This file decides which changes of the members are possible. The warnings offer a command only if its plan exists,
// and the command shows and follows the same plan.

// NodePlan is the way in which a node leaves the cluster.
type NodePlan struct {
	// Subject names the node and its state. Steps describes the plan to people.
	Subject string   `json:"subject,omitempty"`
	Steps   []string `json:"steps,omitempty"`
	// Nodes has the IDs of the nodes whose roles a removal changes. It is absent if the layout needs no change.
	Nodes []string `json:"nodes,omitempty"`
	// Roles and Params are those of the layout after a removal.
	Roles  []layout.Role `json:"-"`
	Params layout.Params `json:"-"`
}

func describeLeavingNode(n membership.NodeStatus) string {
	state := "is offline"
	if n.Connected {
		state = "must keep running until the last step"
	}
	return fmt.Sprintf("node %s (%s), which %s", n.Member.Name, n.ID.Short(), state)
}

// PlanRemoval returns the plan by which the other nodes take over the data of old, or the reason why they cannot. at is
// the node on which the command runs, or zero for any that is suitable.
func PlanRemoval(c membership.Status, old membership.NodeStatus, at rt.NodeID) (p NodePlan, err error) {
	if c.Layout == nil {
		return p, errors.New("the cluster has no layout yet")
	}
	p = NodePlan{Subject: describeLeavingNode(old), Params: c.Layout.Params}
	step := "Wait until the other nodes have all of its data.\nIt may hold blocks that they lack: see granary status"
	if _, hasRole := c.Layout.Role(old.ID); hasRole {
		// A node that has joined but has no data yet counts too, so that its arrival prevents a loss of replicas.
		p.Roles = c.RolesWithout(old.ID)
		p.Params = c.FitParams(c.Layout.Params, p.Roles)
		remaining := listStorageNodes(c, p.Roles)
		if err := cmp.Or(checkRemoval(c, old, remaining, p.Params), checkRemovalAt(c, old, remaining, at)); err != nil {
			return p, err
		}

		step = "Let the other nodes take over its data, while S3 clients go on working." +
			describeProtection(c, p.Params)
		for _, n := range c.Nodes {
			getsShare := isNewcomer(c, n) && slices.ContainsFunc(remaining, hasID(n.ID))
			if getsShare {
				step += "\nNode " + members.DisplayName(n) + ", which is not in the layout now, gets its share."
			}
			if getsShare || n.Lost || n.ID == old.ID { // the removal of a lost node is always staged
				p.Nodes = append(p.Nodes, n.ID.String())
			}
		}
	}
	p.Steps = []string{step, "Remove the node from the cluster, for good. If it was stolen, use --now instead." +
		describeServiceLoss(listSoleServices(c, old))}
	return p, nil
}

func hasID(id rt.NodeID) func(membership.NodeStatus) bool {
	return func(n membership.NodeStatus) bool { return n.ID == id }
}

// listStorageNodes returns the members that store data with the given roles.
func listStorageNodes(c membership.Status, roles []layout.Role) []membership.NodeStatus {
	isStoring := map[rt.NodeID]bool{}
	for _, r := range roles {
		isStoring[r.Node] = r.IsStorageNode()
	}
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n membership.NodeStatus) bool { return !isStoring[n.ID] })
}

func isNewcomer(c membership.Status, n membership.NodeStatus) bool {
	return !c.Layout.IsStorageNode(n.ID)
}

// checkNewcomers returns an error if a layout would give data to one of the nodes that is offline, and has none yet.
func checkNewcomers(c membership.Status, nodes []membership.NodeStatus) error {
	for _, n := range nodes {
		if isNewcomer(c, n) && !n.Connected {
			return fmt.Errorf("node %s would get a share of the data, but is offline; nothing was changed.\nBring it "+
				"back or, if it is gone for good, first run: granary node remove %s",
				members.DisplayName(n), n.ID.Short())
		}
	}
	return nil
}

// checkRemoval returns an error if the removal of old could not finish, or would stop a working cluster.
func checkRemoval(c membership.Status, old membership.NodeStatus, remaining []membership.NodeStatus,
	next layout.Params) error {
	name, isLowered := members.DisplayName(old), next.Replicas < c.Layout.Params.Replicas
	offline := slices.IndexFunc(remaining, isOffline)
	switch awaited := findAwaitedNodes(c); {
	case len(remaining) == 0:
		return fmt.Errorf("node %s is the only storage node, so no other can take over its data; nothing was changed",
			name)
	case hasOnlyReplicaOffline(c, old) && c.Before == nil:
		return errOnlyReplica(name)
	case awaited.contains(old.ID):
		return fmt.Errorf("node %s is offline, and the cluster cannot go on while it might return; nothing was "+
			"changed.\nBring it back, and repeat this command. %s", name, awaited.lossRemedy())
	case isLowered && next.HasCode():
		return fmt.Errorf("the erasure code %s needs %d storage nodes; nothing was changed.\nReplace the node "+
			"instead, with granary node invite --replace, or see granary layout params",
			c.Layout.Params.CodeName(), c.Layout.Params.Replicas)
	case isLowered && offline >= 0:
		return fmt.Errorf("node %s is offline, and a cluster with fewer replicas could not do without it; nothing was "+
			"changed.\nBring it back or, if it is gone for good, see granary status",
			members.DisplayName(remaining[offline]))
	}
	return checkNewcomers(c, remaining)
}

func hasOnlyReplicaOffline(c membership.Status, n membership.NodeStatus) bool {
	return isOffline(n) && c.Layout.Params.Replicas == 1
}

func errOnlyReplica(name string) error {
	return fmt.Errorf("node %s is offline, and has the only replica of its data: bring it back, or see "+
		"docs/how-to/last-resorts.md", name)
}

// checkRemovalAt returns an error if the node at could not finish the removal of old.
func checkRemovalAt(c membership.Status, old membership.NodeStatus, remaining []membership.NodeStatus,
	at rt.NodeID) error {
	isRelayed := func(n membership.NodeStatus) bool { return relayName(c, n) == members.DisplayName(old) }
	canRelay := func(n membership.NodeStatus) bool {
		return n.Connected && !n.NoOpenPort && n.ID != at && n.ID != old.ID
	}
	switch {
	case at.IsZero() || len(remaining) == 0:
	case !slices.ContainsFunc(remaining, hasID(at)):
		return fmt.Errorf("only a storage node that stays can remove another, so run this command on one of those, "+
			"such as %s; nothing was changed", members.DisplayName(remaining[0]))
	case slices.ContainsFunc(c.Nodes, isRelayed) && !slices.ContainsFunc(c.Nodes, canRelay):
		return fmt.Errorf("node %s has the only open port, so the others could not reach each other without it; "+
			"nothing was changed.\nOpen the peer port of one of them first: see docs/how-to/run-at-home.md",
			members.DisplayName(old))
	}
	return nil
}

// describeProtection returns the lines of a plan about the consequences of the new number of replicas, or "".
func describeProtection(c membership.Status, next layout.Params) string {
	advice := "\nTo keep the replicas, replace the node instead: see granary node invite --replace."
	if next.WantedReplicas > 0 {
		advice += fmt.Sprintf("\nThe cluster returns to %d replicas once enough nodes have joined the layout.",
			next.WantedReplicas)
	}
	switch {
	case next.Replicas == c.Layout.Params.Replicas:
		return ""
	case next.Replicas > c.Layout.Params.Replicas:
		return fmt.Sprintf("\nThe cluster returns to %d replicas.", next.Replicas)
	case next.Replicas == 1:
		return "\nONE replica remains: if a disk fails, only a backup has its data." + advice
	case next.Replicas == 2:
		return "\nTWO replicas remain: either node has all data, but writes fail while one is off." + advice
	}
	return fmt.Sprintf("\n%d replicas remain.%s", next.Replicas, advice)
}

// PlanReplacement returns the plan by which a new machine takes the place of old, or the reason why it cannot.
func PlanReplacement(c membership.Status, old membership.NodeStatus) (p NodePlan, err error) {
	id, isDraining := old.ID.Short(), c.Before != nil && c.Before.IsStorageNode(old.ID)
	switch {
	case c.Layout == nil:
		return p, errors.New("the cluster has no layout yet, so there is no data to take over: omit --replace")
	case old.Removed && old.Partitions == 0:
		return p, fmt.Errorf("node %s has already been removed: omit --replace", id)
	case old.Partitions == 0 && !isDraining:
		return p, fmt.Errorf("node %s stores no data: omit --replace, and remove it with granary node remove %s",
			id, id)
	case hasOnlyReplicaOffline(c, old):
		return p, errOnlyReplica(id)
	}
	role, _ := c.Layout.Role(old.ID)
	steps := ListReplacementSteps(role.Capacity, c.Layout.Params.Replicas, listSoleServices(c, old))
	return NodePlan{Subject: describeLeavingNode(old), Steps: steps, Params: c.Layout.Params}, nil
}

// ListReplacementSteps returns the steps of a member that replaces a node with a capacity and Node.SoleServices.
func ListReplacementSteps(capacity uint64, replicas int, soleServices []string) []string {
	takePlace := "Take the old node's place in the layout."
	if capacity > 0 {
		takePlace += fmt.Sprintf(" It asks first if it is too small to replace %s.", phrase.Size(int64(capacity)))
	}
	transfer := "Copy its data from the other nodes, while clients go on working."
	if replicas == 1 {
		transfer = "Copy the old node's data, while clients go on working. They need both machines meanwhile."
	}
	return []string{takePlace, transfer, "Remove the old node from the cluster, for good." +
		describeServiceLoss(soleServices)}
}

// canRestoreReplicas reports whether applying the staged roles would raise the number of replicas that a removal has
// lowered.
func canRestoreReplicas(c membership.Status) bool {
	live := c.Layout.Params
	nodes := listStorageNodes(c, c.Roles)
	isRaised := live.WantedReplicas > 0 && c.Params.Replicas > live.Replicas && len(nodes) >= c.Params.Replicas
	return isRaised && checkNewcomers(c, nodes) == nil
}

// IsPartOfOutage reports whether requests are failing, and the node with an ID is full or has a failed disk. Waiting
// for a safe moment to restart it would only delay the repair, and several full nodes would wait for each other.
func (r Report) IsPartOfOutage(id string) bool {
	needsDisk := func(n Node) bool { return n.ID == id && (n.Full || n.Disks != "") }
	return r.FaultTolerance != nil && r.FaultTolerance.Stopped && slices.ContainsFunc(r.Nodes, needsDisk)
}

// nodeAction returns the action with a command that ends in the ID of a node. Its name may belong to a replacement by
// the time that the command is run.
func nodeAction(kind, command string, n membership.NodeStatus) warning.Action {
	return warning.Action{Kind: kind, Node: n.ID.String(), Command: command + " " + n.ID.Short()}
}

// offerRemoval returns the action that removes a node, and whether it has a plan.
func offerRemoval(c membership.Status, n membership.NodeStatus) (warning.Action, bool) {
	_, err := PlanRemoval(c, n, rt.NodeID{})
	return nodeAction(warning.RemoveNode, "granary node remove", n), err == nil
}

// offerReplacement returns the action that replaces a node, and whether it has a plan.
func offerReplacement(c membership.Status, n membership.NodeStatus) (warning.Action, bool) {
	_, err := PlanReplacement(c, n)
	return nodeAction(warning.ReplaceNode, "granary node invite --replace", n), err == nil
}

var (
	addNode     = warning.Action{Kind: warning.AddNode, Command: "granary node invite"}
	applyLayout = warning.Action{Kind: warning.ApplyLayout, Command: "granary layout apply"}
)
