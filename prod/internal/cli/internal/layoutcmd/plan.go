package layoutcmd

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/layoutapi"
	"granary/core/layout"
	"granary/core/layout/plan"
	"granary/core/lib/phrase"
	"granary/core/rt"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/config"
	"granary/prod/internal/config/clusterfile"
	"granary/prod/textfile"
)

// bandwidthFlag holds the network bandwidth to assume for nodes that have no measurement.
type bandwidthFlag struct {
	Bandwidth rate `placeholder:"SIZE" help:"Assumed bytes per second for unmeasured nodes, such as 100M."`
}

// rate is a flag that holds bytes per second; see config.ParseRate.
type rate uint64

// UnmarshalText implements encoding.TextUnmarshaler.
func (r *rate) UnmarshalText(text []byte) error {
	bytesPerSecond, err := config.ParseRate(string(text))
	*r = rate(bytesPerSecond)
	return err
}

type layoutPlanCmd struct {
	Details bool `help:"Also show each node's share, the bottleneck, alternatives and erasure codes."`
	bandwidthFlag
}

// Run previews the layout version that the staged changes would produce.
func (c layoutPlanCmd) Run(a *app.App) error {
	var p layoutapi.Plan
	if err := app.Call(a, admin.PlanLayout, layoutapi.PlanQuery{Bandwidth: uint64(c.Bandwidth)}, &p); err != nil {
		return err
	}

	err := a.PrintResult(p, func() {
		if p.Unchanged {
			a.Printf("%s\nno changes are staged; granary layout explain shows the limits of the live layout\n",
				p.Headline())
			return
		}
		switch {
		case len(p.Refusals) > 0:
			a.Printf("%s", p.Text())
			return
		case c.Details:
			a.Printf("%s\n", p.Text())
		default:
			a.Printf("%s\nSee the full report with granary layout plan --details\n", p.BriefText())
		}
		a.Printf("Apply it with granary layout apply %s\n", formatApplyFlags(&p.Report))
	})
	if err == nil && len(p.Refusals) > 0 {
		err = errors.New("the staged changes cannot be applied")
	}
	return err
}

// formatApplyFlags returns the flags that apply this plan and no other, and acknowledge its warnings.
func formatApplyFlags(r *plan.Report) string {
	flags := fmt.Sprint("--version ", r.Number)
	if r.ID != "" { // the node may be of an earlier release
		flags += " --plan " + r.ID
	}
	var codes []string
	for _, n := range r.Warnings {
		if n.Confirm && !slices.Contains(codes, string(n.Code)) {
			codes = append(codes, string(n.Code))
		}
	}
	if len(codes) == 0 {
		return flags
	}
	return flags + " --confirm " + strings.Join(codes, ",")
}

type layoutExplainCmd struct {
	Node string `arg:"" optional:"" help:"Node name, ID or ID prefix (default: the whole layout)."`
}

// Run explains what limits the usable capacity of the live layout or, if a node is named, that node's share
// of the data.
func (c layoutExplainCmd) Run(a *app.App) error {
	op := admin.ExplainLayout
	if c.Node != "" {
		op = admin.ExplainNodeShare.For(c.Node)
	}
	return app.CallAndPrint(a, op, nil, func(e layoutapi.LayoutExplanation) { a.Printf("%s", e.Text) })
}

type layoutRebalanceCmd struct {
	Budget string `required:"" placeholder:"SIZE" help:"Maximum data to move, assuming a full cluster, such as 500G."`
	DryRun bool   `help:"Show the plan without applying it."`
	layoutApplyFlags
}

// Run rebalances the layout within a data movement budget.
func (c layoutRebalanceCmd) Run(a *app.App) error {
	budget, err := config.ParseSize(c.Budget)
	if err != nil {
		return app.UsageError(fmt.Errorf("--budget: %w", err))
	}
	in := layoutapi.RebalanceRequest{Budget: uint64(budget), DryRun: c.DryRun, ApplyRequest: c.applyRequest()}
	return app.CallAndPrint(a, admin.RebalanceLayout, in, func(done layoutapi.RebalanceResult) {
		switch {
		case done.Unchanged:
			a.Printf("no improvement found: the layout remains at version %d\n", done.Version)
		case c.DryRun:
			a.Printf("%s\nApply it with granary layout rebalance --budget %s %s\n",
				done.Report.Text(), c.Budget, formatApplyFlags(done.Report))
		default:
			a.Printf("%s\nlayout version %d is live\n", done.Report.Text(), done.Version)
		}
	})
}

type layoutSimulateCmd struct {
	Roles    string   `placeholder:"FILE" help:"Read node roles from a file, without a server."`
	Previous string   `placeholder:"FILE" help:"With --roles: start from a layout saved with --json."`
	Remove   []string `placeholder:"NODE" help:"Remove a node."`
	Add      []string `placeholder:"NAME:ZONE:SIZE" help:"Add a node; size 0 adds a gateway."`
	Resize   []string `placeholder:"NODE:SIZE" help:"Change a node's capacity."`
	Staged   bool     `help:"Start from the staged changes instead of the live layout."`
	layoutParamFlags
	bandwidthFlag
}

// Run computes and prints a hypothetical layout.
func (c layoutSimulateCmd) Run(a *app.App) error {
	in, err := c.buildRequest()
	if err != nil {
		return err
	}

	var s layoutapi.LayoutSimulation
	switch {
	case c.Roles != "" && c.Staged:
		return app.UsageError(errStagedWithRoles)
	case c.Roles == "" && c.Previous != "":
		return app.UsageError(errors.New("--previous requires --roles FILE"))
	case c.Roles != "":
		s, err = simulateOffline(c.Roles, c.Previous, in)
	default:
		err = app.Call(a, admin.SimulateLayout, in, &s)
	}
	if err != nil {
		return err
	}
	return a.PrintResult(s, func() { a.Printf("%s", s.Report.Text()) })
}

// buildRequest validates the flags and converts them to an admin API request.
func (c layoutSimulateCmd) buildRequest() (in layoutapi.SimulateRequest, err error) {
	in.Staged, in.Remove = c.Staged, c.Remove
	in.Bandwidth = uint64(c.Bandwidth)
	if in.StageParamsRequest, err = c.toParamsRequest(); err != nil {
		return in, err
	}

	for _, text := range c.Add {
		rest, size, ok := strings.CutLast(text, ":")
		name, zone, ok2 := strings.CutLast(rest, ":")
		if !ok || !ok2 {
			return in, app.UsageError(fmt.Errorf("--add %s: expected NAME:ZONE:SIZE, such as node4:paris:10T", text))
		}
		capacity, err := config.ParseSize(size)
		if err != nil {
			return in, app.UsageError(fmt.Errorf("--add %s: %w", text, err))
		}
		in.Add = append(in.Add, layoutapi.HypotheticalNode{Name: name, Zone: zone, Capacity: uint64(capacity)})
	}

	for _, text := range c.Resize {
		name, size, ok := strings.CutLast(text, ":")
		if !ok {
			return in, app.UsageError(fmt.Errorf("--resize %s: expected NODE:SIZE, such as node1:10T", text))
		}
		capacity, err := config.ParseSize(size)
		if err != nil {
			return in, app.UsageError(fmt.Errorf("--resize %s: %w", text, err))
		}
		in.Resize = append(in.Resize, layoutapi.ResizedNode{Node: name, Capacity: uint64(capacity)})
	}
	return in, nil
}

// simulateOffline computes the layout for the cluster in a roles file after the requested changes, without a
// server. If previous is not empty, it starts from the layout saved in that file. Otherwise changes
// start from the file's own layout, if it has one.
func simulateOffline(path, previous string, in layoutapi.SimulateRequest) (s layoutapi.LayoutSimulation, err error) {
	f, err := clusterfile.Read(path)
	if err != nil {
		return s, app.ConfigError(err)
	}

	input := plan.ReportInput{AnyBandwidth: in.Bandwidth, Names: map[rt.NodeID]string{}}
	if previous != "" {
		raw, err := textfile.ReadList(previous)
		if err != nil {
			return s, app.ConfigError(err)
		}
		if input.Previous, input.Names, err = clusterfile.ParsePreviousLayout(previous, raw, f); err != nil {
			return s, app.ConfigError(err)
		}
	} else if len(in.Add)+len(in.Remove)+len(in.Resize) > 0 {
		// A file with too few nodes describes no cluster yet, so the changes lead to a first layout.
		if own, err := layout.Assign(f.Roles(), f.Params, nil); err == nil {
			input.Previous, input.Names = own, f.NodeNames()
		}
	}

	if err := editRolesFile(path, f, in); err != nil {
		return s, app.UsageError(err)
	}
	maps.Copy(input.Names, f.NodeNames())
	input.Roles = f.Roles()
	if input.Params, err = in.ApplyTo(f.Params); err != nil {
		return s, app.UsageError(err)
	}

	report, err := plan.BuildReport(input)
	if err != nil {
		return s, err
	}
	if err := layoutapi.CheckFeasible(report); err != nil {
		return s, err
	}
	return layoutapi.SimulationOf(report), nil
}

// editRolesFile applies the --remove, --resize and --add flags to the nodes of a roles file.
func editRolesFile(path string, f *clusterfile.ClusterDescription, in layoutapi.SimulateRequest) error {
	find := func(name string) int {
		return slices.IndexFunc(f.Nodes, func(n clusterfile.Node) bool { return n.Name == name })
	}
	absent := func(flag, name string) error {
		names := phrase.FormatEach(f.Nodes, func(n clusterfile.Node) string { return n.Name })
		return fmt.Errorf("%s %s: no such node in %s, which lists %.200s", flag, name, path, strings.Join(names, ", "))
	}

	for _, name := range in.Remove {
		i := find(name)
		if i < 0 {
			return absent("--remove", name)
		}
		f.Nodes = slices.Delete(f.Nodes, i, i+1)
	}
	for _, r := range in.Resize {
		i := find(r.Node)
		if i < 0 {
			return absent("--resize", r.Node)
		}
		f.Nodes[i].Capacity = r.Capacity
	}
	for _, added := range in.Add {
		if find(added.Name) >= 0 {
			return fmt.Errorf("--add %s: %s already has a node with this name: use --resize or another name",
				added.Name, path)
		}
		n := clusterfile.Node{Name: added.Name, Zone: added.Zone, Capacity: added.Capacity}
		if n.Name == "" || n.Zone == "" {
			return fmt.Errorf("--add %s:%s: the name and zone must not be empty", n.Name, n.Zone)
		}
		f.Nodes = append(f.Nodes, n)
	}
	return nil
}
