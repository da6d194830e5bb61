package layoutcmd

import (
	"fmt"
	"slices"

	"granary/core/api/admin"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/statusapi"
	"granary/core/layout/plan"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// Change is a change of the layout that another command makes as one of its steps.
type Change struct {
	// Stage stages the change. It must be repeatable.
	Stage func() error
	// Nodes has the IDs of the nodes whose roles it changes.
	Nodes []string
	// Params, if not nil, are the parameters that it stages.
	Params *layoutapi.Params
	// Confirm has the codes of the plan's warnings that the operator has accepted.
	Confirm []string
	// Leaving, if not empty, is the ID of a node that the cluster is to remove after the change.
	Leaving string
	// Staying is like Leaving for a node that only gets another role.
	Staying string
}

// Apply waits for a running migration to end, and then stages and applies the change. The operator must confirm the
// plan if it has serious warnings, or includes changes that somebody else has staged. Otherwise the change stays
// staged. With Leaving or Staying, it is the cluster that waits.
func (c Change) Apply(a *app.App, server *app.Client) error {
	if c.Leaving == "" && c.Staying == "" {
		notice := "Waiting for the previous change of the layout to finish. If it makes no progress, see granary status"
		if err := AwaitMigration(a, server, notice); err != nil {
			return err
		}
	}
	if err := c.Stage(); err != nil {
		return err
	}

	// The plan is read first. A change that somebody stages meanwhile then cannot be in it without being listed.
	var p layoutapi.Plan
	if err := admin.PlanLayout.Call(a.Ctx, server, layoutapi.PlanQuery{}, &p); err != nil {
		return err
	}
	var staged layoutapi.Layout
	if err := admin.GetLayout.Call(a.Ctx, server, nil, &staged); err != nil {
		return err
	}
	if p.Unchanged && c.Leaving != "" {
		return admin.ScheduleRemoval.For(c.Leaving).Call(a.Ctx, server, layoutapi.ScheduleRemovalRequest{}, nil)
	}
	if p.Unchanged {
		return nil
	}

	revert := "granary layout revert" + a.FormatDataDirFlag()
	if err := layoutapi.CheckFeasible(&p.Report); err != nil {
		return fmt.Errorf("%w\nThe change is still staged. To discard all staged changes, run:\n  %s", err, revert)
	}
	if concern := c.findConcern(staged, p); concern != "" {
		if !a.JSON {
			printRoleChanges(a, staged.Staged)
			a.Printf("\n%s\n", p.BriefText())
		}
		if !a.AskToContinue(concern) {
			return fmt.Errorf("the new layout is staged, but was not applied, because %s. To accept it, run this, "+
				"and then repeat the command:\n  granary layout apply %s%s\nTo discard all staged "+
				"changes instead, run:\n  %s", concern, formatApplyFlags(&p.Report), a.FormatDataDirFlag(), revert)
		}
	}

	request := layoutapi.ApplyRequest{Version: p.Number, Plan: p.ID}
	for _, warning := range p.Warnings {
		request.Confirm = append(request.Confirm, string(warning.Code))
	}
	var err error
	switch {
	case c.Leaving != "":
		err = admin.ScheduleRemoval.For(c.Leaving).Call(a.Ctx, server, layoutapi.ScheduleRemovalRequest(request), nil)
	case c.Staying != "":
		err = admin.ScheduleRole.For(c.Staying).Call(a.Ctx, server, layoutapi.ScheduleRemovalRequest(request), nil)
	default:
		err = admin.ApplyLayout.Call(a.Ctx, server, request, nil)
	}
	if err != nil {
		return err
	}
	var live layoutapi.Layout
	if err := admin.GetLayout.Call(a.Ctx, server, nil, &live); err != nil {
		return err
	}
	state := display.Choose(live.Version < p.Number, "is scheduled", "is live")
	a.PrintfUnlessJSON("Layout version %d %s, and %s.\n", p.Number, state, p.Headline())
	return nil
}

// findConcern returns the reason why a plan needs the operator's confirmation, or "".
func (c Change) findConcern(staged layoutapi.Layout, p layoutapi.Plan) string {
	isForeign := func(change layoutapi.RoleChange) bool { return !slices.Contains(c.Nodes, change.Node) }
	hasForeignParams := staged.StagedParams != nil && (c.Params == nil || *c.Params != *staged.StagedParams)
	if hasForeignParams || slices.ContainsFunc(staged.Staged, isForeign) {
		return "it includes other changes that were staged earlier"
	}
	isUnconfirmed := func(n plan.Notice) bool { return n.Confirm && !slices.Contains(c.Confirm, string(n.Code)) }
	if i := slices.IndexFunc(p.Warnings, isUnconfirmed); i >= 0 {
		return p.Warnings[i].Text
	}
	return ""
}

// AwaitMigration returns once no migration is running. If it has to wait, it prints the notice and the progress.
func AwaitMigration(a *app.App, server *app.Client, notice string) error {
	for reported, polls := -1, 0; ; polls++ {
		var s statusapi.Status
		if err := admin.GetStatus.Call(a.Ctx, server, statusapi.StatusQuery{Brief: true}, &s); err != nil {
			return err
		}
		if s.Cluster == nil || s.Cluster.Migration == nil {
			return nil
		}

		if reported < 0 {
			a.PrintfUnlessJSON("%s\n", a.PrefixSudo(notice))
			reported = 0
		}
		if tenths := 10 * s.Cluster.Migration.Readable / s.Cluster.Migration.Parts; tenths > reported {
			a.PrintfUnlessJSON("  %d %% copied\n", 10*tenths)
			reported = tenths
		}

		// Each status asks all nodes, and a migration that is not over within a minute may last for days.
		for range min(1+polls/60, 10) {
			a.SleepPollInterval()
		}
	}
}
