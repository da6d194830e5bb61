package layoutcmd

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/route"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/config/clusterfile"
)

type layoutShowCmd struct{}

// Run shows the live layout and the staged changes.
func (layoutShowCmd) Run(a *app.App) error {
	return app.CallAndShow(a, admin.GetLayout, nil, printLayout)
}

func printLayout(a *app.App, l layoutapi.Layout) {
	if l.Version == 0 {
		a.Printf("no layout yet: %s\nparameters: %s\n", l.Missing, formatLayoutParams(l.Params))
	} else {
		usable := display.Size(l.Usable)
		if l.Code != "" {
			usable += " standard or " + display.Size(l.UsableCoded) + " erasure-coded"
		}
		a.Printf("layout version %d: %s, usable %s\n\n", l.Version, formatLayoutParams(l.Params), usable)
		t := a.NewTable("NODE", "NAME", "ZONE", "CAPACITY", "PARTITIONS", "TAGS")
		for _, r := range l.Roles {
			t.AddRow(display.ShortID(r.Node), r.Name, r.Zone, formatCapacity(r), r.Partitions,
				strings.Join(r.Tags, ","))
		}
		t.Flush("no roles")
	}

	if l.StagedParams != nil {
		a.Printf("\nstaged: %s\n", formatLayoutParams(*l.StagedParams))
	}
	if len(l.Staged) > 0 {
		a.Printf("\nstaged:\n")
		printRoleChanges(a, l.Staged)
	}

	for _, n := range l.Warnings {
		a.Printf("\nWarning: %s; %s.\n", n.Text, n.Remedy)
	}
}

func printRoleChanges(a *app.App, list []layoutapi.RoleChange) {
	t := a.NewTable("NODE", "NAME", "FROM", "TO")
	for _, c := range list {
		t.AddRow(display.ShortID(c.Node), c.Name, formatRole(c.From), formatRole(c.To))
	}
	t.Flush("no role changes")
}

// formatLayoutParams formats layout parameters as text.
func formatLayoutParams(p layoutapi.Params) string {
	zones := "as many zones as possible"
	if p.MinZones > 0 {
		zones = "at least " + display.Count(p.MinZones, "zone")
	}
	if p.MinRegions > 1 {
		zones += " and " + display.Count(p.MinRegions, "region")
	}
	if p.WantedReplicas > 0 {
		zones += fmt.Sprintf(" (%d replicas once the nodes suffice)", p.WantedReplicas)
	}
	text := fmt.Sprintf("%s in %s, %s", display.Count(p.Replicas, "replica"), zones,
		display.Count(p.Partitions, "partition"))
	if p.Code != "" {
		text += ", erasure code " + p.Code
	}
	if p.Tolerance > 0 {
		text += ", tolerance " + clusterfile.Tolerance(p.Tolerance).String()
	}
	return text
}

func formatCapacity(r layoutapi.Role) string {
	if r.Capacity == 0 {
		return "gateway"
	}
	return display.Size(r.Capacity)
}

func formatRole(r *layoutapi.Role) string {
	if r == nil {
		return "no role"
	}
	return fmt.Sprintf("%s in %s", formatCapacity(*r), r.Zone)
}

type layoutAssignCmd struct {
	Node     string   `arg:"" help:"Node name, ID or ID prefix."`
	Zone     string   `placeholder:"ZONE" help:"New zone (default: unchanged)."`
	Capacity app.Size `placeholder:"SIZE" help:"New capacity (default: unchanged)."`
	Gateway  bool     `help:"Make the node a gateway, which stores no data."`
	Tag      []string `placeholder:"TAG" help:"Tag for the node; may be repeated."`
}

// Run stages a node's zone, capacity and tags for the next layout version. The change takes effect with
// granary layout apply.
func (c layoutAssignCmd) Run(a *app.App) error {
	in := layoutapi.AssignRoleRequest{Node: c.Node, Zone: c.Zone, Gateway: c.Gateway, Tags: c.Tag}
	in.Capacity = uint64(c.Capacity)
	return stageLayoutChange(a, admin.StageRole, in)
}

// stageLayoutChange posts a layout change, then prints the layout with all staged changes.
func stageLayoutChange[In any](a *app.App, op route.Operation[In, layoutapi.Layout], in In) error {
	return app.CallAndPrint(a, op, in, func(l layoutapi.Layout) {
		printLayout(a, l)
		if len(l.Staged) == 0 && l.StagedParams == nil {
			a.Printf("\nNo changes are staged.\n")
			return
		}
		a.Printf("\nPreview the changes with granary layout plan, and apply them with granary layout apply.\n")
	})
}

type layoutRemoveCmd struct {
	Node string `arg:"" help:"Node name, ID or ID prefix."`
}

// Run stages the removal of a node from the layout, so that its data moves to other nodes after granary
// layout apply.
func (c layoutRemoveCmd) Run(a *app.App) error {
	return stageLayoutChange(a, admin.StageRoleRemoval, layoutapi.RetireRequest{Node: c.Node})
}

// layoutParamFlags holds the flags that set layout parameters. A nil field leaves its parameter unchanged.
type layoutParamFlags struct {
	Replicas   *int    `placeholder:"N" help:"Replicas of each partition, on distinct nodes."`
	MinZones   *int    `placeholder:"N" help:"Minimum zones per partition; 0 means as many as possible."`
	MinRegions *int    `placeholder:"N" help:"Minimum regions per partition; name zones region/zone."`
	Partitions *int    `placeholder:"N" help:"Partition count: a power of two, ideally 12 or more per node."`
	Tolerance  *string `placeholder:"SHARE" help:"Capacity to sacrifice for less data movement: 1% or 0.01."`
	Code       *string `placeholder:"K+M" help:"Erasure code, such as 2+1, or none; sets the replicas to K+M."`
}

func (f layoutParamFlags) toParamsRequest() (layoutapi.StageParamsRequest, error) {
	in := layoutapi.StageParamsRequest{
		Replicas:   f.Replicas,
		MinZones:   f.MinZones,
		MinRegions: f.MinRegions,
		Partitions: f.Partitions,
		Code:       f.Code,
	}
	if f.Tolerance != nil {
		t, err := clusterfile.ParseTolerance(*f.Tolerance)
		if err != nil {
			return in, app.UsageError(fmt.Errorf("--tolerance: %w", err))
		}
		in.Tolerance = (*int)(&t)
	}
	return in, nil
}

type layoutParamsCmd struct{ layoutParamFlags }

// Run stages new layout parameters, such as the replica count, for the next granary layout apply.
func (c layoutParamsCmd) Run(a *app.App) error {
	in, err := c.toParamsRequest()
	if err != nil {
		return err
	}
	if in == (layoutapi.StageParamsRequest{}) {
		return app.UsageError(errors.New("no parameter specified: use --replicas, --min-zones, --min-regions, " +
			"--partitions, --tolerance or --code; granary layout show prints the current values"))
	}
	return stageLayoutChange(a, admin.StageParams, in)
}

type layoutRevertCmd struct {
	To uint64 `placeholder:"VERSION" help:"Stage the roles and parameters of this earlier version."`
}

// Run discards the staged layout changes or, with --to, stages the roles and parameters of an earlier layout
// version.
func (c layoutRevertCmd) Run(a *app.App) error {
	return stageLayoutChange(a, admin.StageRevert, layoutapi.RevertRequest{To: c.To})
}

type layoutHistoryCmd struct{}

// Run lists the layout versions and their changes.
func (layoutHistoryCmd) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.GetLayoutHistory, nil, func(list []layoutapi.LayoutHistoryEntry) {
		for i, v := range list {
			live := ""
			if v.Live {
				live = ", live"
			}
			a.Printf("version %d, %s%s: usable %s, %s\n", v.Version, display.Time(v.Created), live,
				display.Size(v.Usable), display.Count(v.Moves, "replica")+" moved")
			if i == 0 || v.Params != list[i-1].Params {
				a.Printf("  %s\n", formatLayoutParams(v.Params))
			}
			for _, c := range v.Changes {
				name := cmp.Or(c.Name, display.ShortID(c.Node))
				a.Printf("  %s: %s -> %s\n", name, formatRole(c.From), formatRole(c.To))
			}
		}

		if len(list) == 0 {
			a.Printf("no layout yet; see granary layout show\n")
		}
	})
}

// layoutApplyFlags holds the preconditions and confirmations for applying a new layout version.
type layoutApplyFlags struct {
	Version uint64   `placeholder:"N" help:"Fail unless the new layout gets this version number."`
	Plan    string   `placeholder:"ID" help:"Fail unless the plan is still the one that was shown with this ID."`
	Confirm []string `placeholder:"CODE" help:"Confirm the plan's warnings with these codes."`
	Yes     bool     `help:"Confirm all of the plan's warnings."`
}

func (f layoutApplyFlags) applyRequest() layoutapi.ApplyRequest {
	return layoutapi.ApplyRequest{
		Version: f.Version,
		Plan:    f.Plan,
		Confirm: f.Confirm,
		Yes:     f.Yes,
	}
}

type layoutApplyCmd struct{ layoutApplyFlags }

// Run applies the staged layout changes.
func (c layoutApplyCmd) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.ApplyLayout, c.applyRequest(), func(done layoutapi.ApplyResult) {
		if done.Unchanged {
			a.Printf("no changes are staged: the layout remains at version %d\n", done.Version)
			return
		}
		a.Printf("layout version %d is live\n", done.Version)
	})
}
