package servercmd

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/service/diagnosis"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/cli/internal/layoutcmd"
)

// Replacement is the part of a token from granary node invite --replace that only granary join reads. It grants
// nothing, since every member can change the layout. No node stores it, so it works at every feature level, which a
// cluster with a dead node could not raise.
type Replacement struct {
	Node string // the ID of the node that is replaced, or a prefix of it
	Zone string // of that node
}

// AppendTo returns a join token with the replacement, in the form TOKEN.NODE.ZONE.end with the zone in base64. The last
// part reveals a token that was not copied completely.
func (r Replacement) AppendTo(token string) string {
	return strings.Join([]string{token, r.Node, base64.RawURLEncoding.EncodeToString([]byte(r.Zone)), "end"}, ".")
}

// splitReplacement reverses AppendTo. It returns the zero Replacement for an ordinary token.
func splitReplacement(word string) (token string, r Replacement, err error) {
	parts := strings.Split(strings.TrimSpace(word), ".")
	if len(parts) == 1 {
		return parts[0], r, nil
	}
	if len(parts) == 4 && parts[3] == "end" {
		if zone, err := base64.RawURLEncoding.DecodeString(parts[2]); err == nil {
			return parts[0], Replacement{Node: parts[1], Zone: string(zone)}, nil
		}
	}
	return "", r, fmt.Errorf("%w: incomplete; copy the whole token", membership.ErrBadToken)
}

// FindNode returns the member with a name, an ID or a prefix of one.
func FindNode(a *app.App, server *app.Client, nameOrID string) (n diagnosis.Node, err error) {
	err = admin.GetNode.For(nameOrID).Call(a.Ctx, server, nil, &n)
	return n, err
}

// refuseSelfReplacement returns an error if j.Replace is the node behind server. It applies to a node that was
// a member before the command began.
func (j Join) refuseSelfReplacement(a *app.App, server *app.Client) error {
	old, err := FindNode(a, server, j.Replace)
	if err != nil {
		return err
	}
	if !old.Self {
		return nil
	}

	// If this command has started the node, the refusal stops it again.
	alternative := fmt.Sprintf("If this node has already rejoined after the loss of its data, it only has to run: "+
		"see granary status%[1]s\nIf it is stopped, start its service or, without the package, run:\n  %[2]s "+
		"server%[1]s", a.FormatDataDirFlag(), a.ProgramName())
	if old.Lost {
		alternative = "This node was declared lost, so its machine can only join with an empty data directory."
	}
	return fmt.Errorf("this is node %s (%s), which cannot replace itself; nothing was changed.\nRun the command on "+
		"the new machine. %s", old.Name, display.ShortID(old.ID), alternative)
}

// replaceNode hands the data of j.Replace to the node behind server, and then removes it from the cluster. Each step is
// derived from the state of the cluster, so a repetition continues where an interrupted call has stopped.
func (j Join) replaceNode(a *app.App, server *app.Client, self string) error {
	old, err := FindNode(a, server, j.Replace)
	if err != nil {
		return err
	}
	name := fmt.Sprintf("%s (%s)", old.Name, display.ShortID(old.ID))
	if old.Self { // it has just rejoined with a new store, under the identity that has survived
		a.PrintfUnlessJSON("This is node %s itself, so nothing has to be replaced. It copies any data that it "+
			"lacks from the other nodes: see granary status\n", name)
		return nil
	}

	repeat := "granary join --replace " + display.ShortID(old.ID) + a.FormatDataDirFlag()
	if err := j.checkSuccessor(a, server, self, old, repeat); err != nil {
		return err
	}
	if err := j.confirmReplacement(a, server, self, old); err != nil {
		return err
	}
	if err := j.handOverData(a, server, self, old, repeat); err != nil {
		return fmt.Errorf("%w\nThis node has joined, but has not replaced %s yet. To continue, run:\n  %s", err,
			name, repeat)
	}

	// Any storage node can complete a replacement, so this one need not be the successor.
	a.PrintfUnlessJSON("Node %s has been replaced, and is no longer a member. If that machine made the nightly "+
		"backup, or clients used its address, move those to another node.\n%s", name, wipeAdvice)
	return nil
}

// checkSuccessor returns an error unless the node behind server can take the place of old. The replacement would
// otherwise remove a node, and add none.
func (j Join) checkSuccessor(a *app.App, server *app.Client, self string, old diagnosis.Node, repeat string) error {
	n, err := FindNode(a, server, self)
	if err != nil {
		return err
	}

	if old.Capacity == 0 && capacityAfterStaging(old) > 0 && !old.Draining && !old.Removed {
		return fmt.Errorf("node %s (%s) stores no data yet, so there is nothing to take over; nothing was changed.\n"+
			"If it is the new machine, run the command there, with the name of the old node", old.Name,
			display.ShortID(old.ID))
	}

	// The plan that came with the token is about a new machine. A member accepts the token without using it, so that
	// an interrupted command can be repeated, but the first layout that gives it data also takes the old node's away.
	if j.isPlanConfirmed && n.Capacity > 0 && old.Capacity > 0 {
		return fmt.Errorf("this node already stores data, and the token is meant for the new machine; nothing was "+
			"changed.\nIf this is the new machine, run:\n  %s", repeat)
	}

	if err := checkHasCapacity(a, n, repeat); err != nil {
		return err
	}
	if n.Capacity > 0 && old.Capacity > 0 {
		return checkEnoughNodesRemain(a, server, old)
	}
	return nil
}

// checkHasCapacity returns an error if a successor would store nothing once the staged changes are applied.
func checkHasCapacity(a *app.App, successor diagnosis.Node, repeat string) error {
	if capacityAfterStaging(successor) > 0 {
		return nil
	}
	return fmt.Errorf("this node has no capacity, so it cannot take over any data; nothing was changed.\nTo give "+
		"it one, and to continue, run:\n  granary layout assign %s --capacity SIZE --zone ZONE%s\n  %s",
		display.ShortID(successor.ID), a.FormatDataDirFlag(), repeat)
}

// checkEnoughNodesRemain returns an error if the storage nodes other than old are too few for the replicas. The command
// has then been run on one of the former nodes instead of a new machine.
func checkEnoughNodesRemain(a *app.App, server *app.Client, old diagnosis.Node) error {
	var s statusapi.Status
	if err := admin.GetStatus.Call(a.Ctx, server, statusapi.StatusQuery{Brief: true}, &s); err != nil {
		return err
	}

	if s.Cluster == nil || countStorageNodes(s.Nodes, old.ID) >= s.Cluster.Replicas {
		return nil
	}
	return fmt.Errorf("this node already stores data, and without %s the cluster would have too few nodes for its %d "+
		"replicas; nothing was changed.\nTo replace that node with a new machine, run:\n  granary node invite "+
		"--replace %s%s", old.Name, s.Cluster.Replicas, display.ShortID(old.ID), a.FormatDataDirFlag())
}

// countStorageNodes counts the nodes other than exceptID that store data once the staged changes are applied.
func countStorageNodes(nodes []diagnosis.Node, exceptID string) int {
	return len(slices.DeleteFunc(slices.Clone(nodes), func(n diagnosis.Node) bool {
		return n.ID == exceptID || n.Removed || capacityAfterStaging(n) == 0
	}))
}

// capacityAfterStaging returns the capacity that a node has once the staged changes are applied.
func capacityAfterStaging(n diagnosis.Node) uint64 { return *cmp.Or(n.StagedCapacity, &n.Capacity) }

// hasRole reports whether a node has a role in the live layout.
func hasRole(live layoutapi.Layout, id string) bool {
	return slices.ContainsFunc(live.Roles, func(r layoutapi.Role) bool { return r.Node == id })
}

// isHandoverApplied reports whether the live layout has the successor instead of the old node.
func isHandoverApplied(live layoutapi.Layout, successor, old string) bool {
	return hasRole(live, successor) && !hasRole(live, old)
}

// confirmReplacement asks for confirmation, unless the token has given it or nothing remains to be changed.
func (j Join) confirmReplacement(a *app.App, server *app.Client, self string, old diagnosis.Node) error {
	var live layoutapi.Layout
	if err := admin.GetLayout.Call(a.Ctx, server, nil, &live); err != nil {
		return err
	}

	// Even if the layout needs no change, the command ends by removing a member for good.
	if j.isPlanConfirmed || (old.Removed && isHandoverApplied(live, self, old.ID)) {
		return nil
	}
	heading := fmt.Sprintf("To replace node %s (%s), this node will:", old.Name, display.ShortID(old.ID))
	return a.ConfirmPlan(j.Yes, heading, diagnosis.ListReplacementSteps(old.Capacity, live.Replicas, old.SoleServices))
}

func (j Join) handOverData(a *app.App, server *app.Client, self string, old diagnosis.Node, repeat string) error {
	if err := awaitConnections(a, server, old.ID); err != nil {
		return err
	}
	var live layoutapi.Layout
	if err := admin.GetLayout.Call(a.Ctx, server, nil, &live); err != nil {
		return err
	}

	// Before this node had its connections, the cluster seemed to be waiting for other nodes too.
	old, err := FindNode(a, server, old.ID)
	if err != nil {
		return err
	}
	if old.LossRestoresQuorum {
		a.PrintfUnlessJSON("%s\n", a.PrefixSudo(AdviseOnLoss(a, old)))
	}

	change := layoutcmd.Change{Nodes: []string{self, old.ID}, Confirm: j.Confirm}
	if !isHandoverApplied(live, self, old.ID) {
		change.Stage = func() error { return stageHandover(a, server, self, old.ID, repeat) }
	}
	return retireNode(a, server, old, change, repeat)
}

// AdviseOnLoss returns the step that must precede the replacement or the removal of a node with LossRestoresQuorum.
func AdviseOnLoss(a *app.App, old diagnosis.Node) string {
	return fmt.Sprintf("The cluster cannot go on without node %s while it might return. If it is gone for good, "+
		"FIRST run this, in another terminal if necessary:\n  granary node accept-loss %s%s", old.Name,
		display.ShortID(old.ID), a.FormatDataDirFlag())
}

// stageHandover stages the removal of the old node's role, if that is still necessary. It reads the state
// again, because it may follow a wait for an earlier migration. Meanwhile, somebody may have reverted the
// successor's role, or have accepted the loss of the old node, which also stages the removal.
func stageHandover(a *app.App, server *app.Client, self, oldID, repeat string) error {
	successor, err := FindNode(a, server, self)
	if err != nil {
		return err
	}
	if err := checkHasCapacity(a, successor, repeat); err != nil {
		return err
	}

	old, err := FindNode(a, server, oldID)
	if err != nil {
		return err
	}
	var live layoutapi.Layout
	if err := admin.GetLayout.Call(a.Ctx, server, nil, &live); err != nil {
		return err
	}
	isRemoval := func(c layoutapi.RoleChange) bool { return c.Node == oldID && c.To == nil }
	if slices.ContainsFunc(live.Staged, isRemoval) || old.Removed || !hasRole(live, oldID) {
		return nil
	}
	return admin.StageRoleRemoval.Call(a.Ctx, server, layoutapi.RetireRequest{Node: oldID}, nil)
}

// awaitConnections gives a new member some seconds to reach the storage nodes other than the old one. Its plan would
// otherwise warn that they are offline.
func awaitConnections(a *app.App, server *app.Client, old string) error {
	isMissing := func(n diagnosis.Node) bool {
		isStorageNode := n.Partitions > 0 || (capacityAfterStaging(n) > 0 && !n.Removed)
		return isStorageNode && !n.Connected && !n.Lost && n.ID != old
	}
	for range 15 {
		var nodes []diagnosis.Node
		if err := admin.ListNodes.Call(a.Ctx, server, nil, &nodes); err != nil {
			return err
		}
		if !slices.ContainsFunc(nodes, isMissing) {
			break
		}
		a.SleepPollInterval()
	}
	return nil
}

// isStillNeeded reports whether err is the refusal to remove a node that stores data.
func isStillNeeded(err error) bool {
	refused, ok := errors.AsType[*route.Error](err)
	return ok && refused.Code == "node_has_data"
}

// findPredecessor returns an offline storage node that this node may have been meant to replace: one with its name, or
// else one in its zone.
func findPredecessor(nodes []diagnosis.Node) (old diagnosis.Node, found bool) {
	i := slices.IndexFunc(nodes, func(n diagnosis.Node) bool { return n.Self })
	if i < 0 {
		return old, false
	}
	for _, n := range nodes {
		if n.Connected || n.Removed || n.Partitions == 0 {
			continue
		}
		if n.Name == nodes[i].Name {
			return n, true
		}
		if n.Zone == nodes[i].Zone {
			old, found = n, true
		}
	}
	return old, found
}
