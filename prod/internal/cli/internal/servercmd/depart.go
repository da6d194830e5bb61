package servercmd

import (
	"cmp"
	"fmt"
	"slices"

	"granary/core/api/admin"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/service/diagnosis"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/cli/internal/layoutcmd"
)

// wipeAdvice ends the output of a command that has removed a node.
const wipeAdvice = "That machine still holds your data and the secrets of your access keys. Stop granary there,\n" +
	"and delete its data directory and block directories. Deleted files can be recovered, so erase a disk that\n" +
	"changes hands, for example with shred. Otherwise rotate all keys: see docs/how-to/security-incidents.md\n" +
	"If the cluster has lost data, keep those disks instead: granary salvage may get it back from them.\n"

// RemoveNode moves a node's data to the other nodes, and removes it from the cluster. It shows its plan and asks,
// unless the node is not needed any more. Each step is derived from the state of the cluster, so a repetition continues
// where an interrupted call has stopped.
func RemoveNode(a *app.App, nameOrID string, isConfirmed bool) error {
	server, err := a.NewAdminClient()
	if err != nil {
		return err
	}
	err = admin.RemoveNode.For(nameOrID).Call(a.Ctx, server, nil, nil)

	// A script that polls with --json relies on the code of the refusal, and would not be shown the plan.
	if isStillNeeded(err) && (isConfirmed || !a.JSON) {
		d := departure{a: a, server: server}
		err = d.run(nameOrID, isConfirmed)
	}
	if err != nil {
		return err
	}
	return a.PrintResult(route.EmptyResponse{}, func() {
		a.Printf("removed node %s; it can rejoin only with an empty data directory\n%s", nameOrID, wipeAdvice)
	})
}

// departure is the removal of a node that the cluster still needs.
type departure struct {
	a      *app.App
	server *app.Client
	old    diagnosis.Node
	live   layoutapi.Layout
}

// run plans, confirms and performs the departure.
func (d *departure) run(nameOrID string, isConfirmed bool) (err error) {
	if d.old, err = FindNode(d.a, d.server, nameOrID); err != nil {
		return err
	}
	if err := admin.GetLayout.Call(d.a.Ctx, d.server, nil, &d.live); err != nil {
		return err
	}

	var change layoutcmd.Change
	step := "Wait until the other nodes have all of its data.\nIt may hold blocks that they lack: see granary status"
	if hasRole(d.live, d.old.ID) {
		if change, step, err = d.planLayoutChange(); err != nil {
			return err
		}
	}
	heading := "To remove " + DescribeLeavingNode(d.old) + ", this command will:"
	steps := []string{step, "Remove the node from the cluster, for good. If it was stolen, use --now instead."}
	if err := d.a.ConfirmPlan(isConfirmed, heading, steps); err != nil {
		return err
	}

	repeat := "granary node remove " + display.ShortID(d.old.ID) + d.a.FormatDataDirFlag()
	return retireNode(d.a, d.server, d.old, change, repeat)
}

// retireNode applies the change that takes a node out of the layout, unless it has no Stage, and returns when the node
// has been removed. The cluster continues without this process. Before the end of an upgrade it cannot, and an
// interruption needs the command repeat.
func retireNode(a *app.App, server *app.Client, old diagnosis.Node, change layoutcmd.Change, repeat string) error {
	var s statusapi.Status
	err := admin.GetStatus.Call(a.Ctx, server, statusapi.StatusQuery{Brief: true}, &s)
	if err != nil {
		return err
	}
	notice := "The other nodes are taking over the data, while clients go on working. If that makes no progress, see " +
		"granary status\nIf you interrupt this command, "
	if old.Removed || (s.Cluster != nil && s.Cluster.FeatureLevel >= uint32(membership.FeatureScheduledRemoval)) {
		notice += "the cluster finishes by itself."
		change.Leaving = display.Choose(old.Removed, "", old.ID)
	} else {
		notice += "the copying continues. To remove the old node then, run:\n  " + repeat
	}

	if change.Stage != nil {
		err = change.Apply(a, server)
	} else if change.Leaving != "" {
		err = admin.ScheduleRemoval.For(old.ID).Call(a.Ctx, server, layoutapi.ScheduleRemovalRequest{}, nil)
	}
	if err != nil {
		return err
	}

	const quietAttempts = 30 // the reports of the nodes lag behind the end of a migration
	for attempt := 1; ; attempt++ {
		// The migration of this change may follow another.
		if err := layoutcmd.AwaitMigration(a, server, notice); err != nil {
			return err
		}
		if old.Removed {
			return nil
		}
		err := admin.RemoveNode.For(old.ID).Call(a.Ctx, server, nil, nil)
		if !isStillNeeded(err) {
			return err
		}
		if attempt == quietAttempts {
			a.PrintfUnlessJSON("Waiting until the old node can be removed: %v\n", err)
		}
		a.SleepPollInterval()
	}
}

// DescribeLeavingNode names a node in the plan of its removal or replacement.
func DescribeLeavingNode(n diagnosis.Node) string {
	state := display.Choose(n.Connected, "must keep running until the last step", "is offline")
	return fmt.Sprintf("node %s (%s), which %s", n.Name, display.ShortID(n.ID), state)
}

// planLayoutChange returns the change that takes the node out of the layout, and its description. It stages nothing.
func (d *departure) planLayoutChange() (change layoutcmd.Change, step string, err error) {
	var nodes []diagnosis.Node
	if err := admin.ListNodes.Call(d.a.Ctx, d.server, nil, &nodes); err != nil {
		return change, "", err
	}

	// A node that has joined but has no data yet counts too, so that its arrival prevents a loss of replicas.
	remaining := listRemainingNodes(nodes, d.old)
	params := fitParams(d.live.Params, remaining)
	if err := cmp.Or(d.checkRemainingNodes(remaining, params), d.checkRelay(nodes)); err != nil {
		return change, "", err
	}

	request := layoutapi.SimulateRequest{Staged: true}
	if !isRemovalStaged(d.live, d.old.ID) && !d.old.Removed {
		request.Remove = []string{d.old.ID}
	}
	if params != d.live.Params {
		request.Replicas, request.MinZones = &params.Replicas, &params.MinZones
		request.MinRegions = &params.MinRegions
	}
	var simulation layoutapi.LayoutSimulation
	if err := admin.SimulateLayout.Call(d.a.Ctx, d.server, request, &simulation); err != nil {
		return change, "", fmt.Errorf("%w\nNothing was changed. See also granary layout params", err)
	}

	change = layoutcmd.Change{Nodes: []string{d.old.ID}, Params: &params}
	for _, n := range nodes {
		if n.Lost { // their removal is always staged
			change.Nodes = append(change.Nodes, n.ID)
		}
	}
	change.Stage = func() error {
		if err := stageRoleRemoval(d.a, d.server, d.old.ID); err != nil {
			return err
		}
		if params == d.live.Params {
			return nil
		}
		return admin.StageParams.Call(d.a.Ctx, d.server, request.StageParamsRequest, nil)
	}

	step = "Let the other nodes take over its data, while clients go on working." + describeProtection(d.live, params)
	for _, n := range remaining {
		if !hasRole(d.live, n.ID) {
			step += "\nNode " + n.Name + ", which has joined, gets its share."
			change.Nodes = append(change.Nodes, n.ID)
		}
	}
	for _, warning := range simulation.Report.Warnings {
		if warning.Confirm {
			step += "\nWarning: " + warning.Text + "."
			change.Confirm = append(change.Confirm, string(warning.Code))
		}
	}
	return change, step, nil
}

// fitParams returns the parameters of a layout, lowered as far as a set of storage nodes cannot satisfy them.
func fitParams(p layoutapi.Params, nodes []diagnosis.Node) layoutapi.Params {
	zones, regions := map[string]bool{}, map[string]bool{}
	for _, n := range nodes {
		zones[n.Zone], regions[layout.ZoneName(n.Zone).Region()] = true, true
	}
	p.Replicas = min(p.Replicas, len(nodes))
	p.MinZones = layout.FitMinZones(p.MinZones, min(p.Replicas, len(zones)))
	p.MinRegions = min(p.MinRegions, len(regions))
	return p
}

// checkRemainingNodes returns an error if the departure could not finish, or would stop a working cluster.
func (d *departure) checkRemainingNodes(remaining []diagnosis.Node, params layoutapi.Params) error {
	offline := slices.IndexFunc(remaining, func(n diagnosis.Node) bool { return !n.Connected })
	switch {
	case len(remaining) == 0:
		return fmt.Errorf("node %s is the only storage node, so no other can take over its data; nothing was changed",
			d.old.Name)
	case !slices.ContainsFunc(remaining, func(n diagnosis.Node) bool { return n.Self }):
		return fmt.Errorf("only a storage node that stays can remove another, so run this command on one of those, "+
			"such as %s; nothing was changed", remaining[0].Name)
	case !d.old.Connected && !d.old.Lost && d.live.Replicas == 1:
		return fmt.Errorf("node %s is offline, and has the only replica of its data: bring it back, or see "+
			"docs/how-to/last-resorts.md", d.old.Name)
	case d.old.LossRestoresQuorum:
		return fmt.Errorf("node %s is offline; nothing was changed.\nBring it back, and repeat this command.\n%s",
			d.old.Name, AdviseOnLoss(d.a, d.old))
	case offline >= 0 && params.Replicas < d.live.Replicas:
		return fmt.Errorf("node %s is offline, and a cluster with fewer replicas could not do without it; nothing was "+
			"changed.\nBring it back or, if it is gone for good, see granary status", remaining[offline].Name)
	}
	return nil
}

// checkRelay returns an error if this node reaches another through the one that leaves, and none could relay instead.
func (d *departure) checkRelay(nodes []diagnosis.Node) error {
	isRelayed := func(n diagnosis.Node) bool { return n.Relay == cmp.Or(d.old.Name, display.ShortID(d.old.ID)) }
	canRelay := func(n diagnosis.Node) bool { return n.Connected && !n.NoOpenPort && !n.Self && n.ID != d.old.ID }
	if !slices.ContainsFunc(nodes, isRelayed) || slices.ContainsFunc(nodes, canRelay) {
		return nil
	}
	return fmt.Errorf("node %s has the only open port, so the others could not reach each other without it; nothing "+
		"was changed.\nOpen the peer port of one of them first: see docs/how-to/run-at-home.md", d.old.Name)
}

// describeProtection returns the lines of a plan about the consequences of the new number of replicas, or "".
func describeProtection(live layoutapi.Layout, next layoutapi.Params) string {
	const alternative = "\nTo keep the replicas, replace the node instead: see granary node invite --replace."
	switch {
	case next.Replicas == live.Replicas:
		return ""
	case next.Replicas == 1:
		return "\nONE replica remains: if a disk fails, only a backup has its data." + alternative
	case next.Replicas == 2:
		return "\nTWO replicas remain: either node has all data, but writes fail while one is off." + alternative
	}
	return fmt.Sprintf("\n%d replicas remain.%s", next.Replicas, alternative)
}
