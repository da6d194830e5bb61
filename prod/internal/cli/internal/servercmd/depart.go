package servercmd

import (
	"errors"

	"granary/core/api/admin"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/lib/phrase"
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
	if err := confirmServiceLoss(a, server, nameOrID, isConfirmed); err != nil {
		return err
	}
	err = admin.RemoveNode.For(nameOrID).Call(a.Ctx, server, nil, nil)

	// A script that polls with --json relies on the code of the refusal, and would not be shown the plan.
	if isStillNeeded(err) && (isConfirmed || !a.JSON) {
		err = followRemovalPlan(a, server, nameOrID, isConfirmed)
	}
	if err != nil {
		return err
	}
	return a.PrintResult(route.EmptyResponse{}, func() {
		a.Printf("removed node %s; it can rejoin only with an empty data directory\n%s", nameOrID, wipeAdvice)
	})
}

// confirmServiceLoss names the services that end with a node without data, whose removal has no other plan. Without a
// terminal, it does not ask.
func confirmServiceLoss(a *app.App, server *app.Client, nameOrID string, isConfirmed bool) error {
	n, err := FindNode(a, server, nameOrID)
	if err != nil {
		return nil // the removal reports that, with its own code
	}
	if n.Partitions > 0 || n.Draining || n.Removed || len(n.SoleServices) == 0 {
		return nil
	}
	step := "Remove it from the cluster, for good. It is the ONLY node for " + phrase.JoinNames(n.SoleServices) + "."
	return a.ConfirmPlan(isConfirmed || !a.CanAsk(), "To remove node "+nameOrID+", this command will:", []string{step})
}

// followRemovalPlan removes a node that the cluster still needs.
func followRemovalPlan(a *app.App, server *app.Client, nameOrID string, isConfirmed bool) error {
	old, err := FindNode(a, server, nameOrID)
	if err != nil {
		return err
	}
	var p layoutapi.NodePlan
	if err := admin.PlanRemoval.For(old.ID).Call(a.Ctx, server, nil, &p); err != nil {
		return err
	}
	if p.Refusal != "" {
		return errors.New(p.Refusal)
	}
	if err := a.ConfirmPlan(isConfirmed, "To remove "+p.Subject+", this command will:", p.Steps); err != nil {
		return err
	}

	change := layoutcmd.Change{Nodes: p.Nodes, Params: &p.NewParams, Confirm: p.Confirm}
	if len(p.Nodes) > 0 {
		request := layoutapi.RetireRequest{Node: old.ID, Fit: true}
		change.Stage = func() error { return admin.StageRoleRemoval.Call(a.Ctx, server, request, nil) }
	}
	return retireNode(a, server, old, change, "granary node remove "+display.ShortID(old.ID)+a.FormatDataDirFlag())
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
