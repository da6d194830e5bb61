package admin

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/layout/plan"
	"granary/core/rt"
)

// PlanQuery holds the assumptions of a layout plan.
type PlanQuery struct {
	// Bandwidth is the bandwidth of each node in bytes per second, from which the duration of the migration is
	// estimated. 0 means unknown.
	Bandwidth uint64 `query:"bandwidth" json:"-"`
}

// planStagedLayout returns the plan for the next layout version without applying it.
func (h *Handler) planStagedLayout(r request, q PlanQuery) (Plan, error) {
	c, err := h.statusForPlanning(r)
	if err != nil {
		return Plan{}, err
	}
	in := h.plannerInputWithDataSize(r, c)
	in.AnyBandwidth = q.Bandwidth
	report, err := makePlan(r, in)
	if err != nil {
		return Plan{}, err
	}
	return Plan{Report: *report, Unchanged: noStagedChanges(c)}, nil
}

// makePlan runs the layout planner, and interrupts it when the request times out or the client disconnects.
func makePlan(r request, in plan.ReportInput) (*plan.Report, error) {
	in.Interrupt = r.ctx.Err
	return plan.BuildReport(in)
}

// statusForPlanning returns the cluster status, or an error if the node is not in a cluster.
func (h *Handler) statusForPlanning(request) (membership.Status, error) {
	c := h.Cluster.Status()
	if len(c.ID) == 0 {
		return c, membership.ErrNoCluster
	}
	return c, nil
}

// noStagedChanges reports whether a layout exists and no role or parameter changes are staged.
func noStagedChanges(c membership.Status) bool {
	return c.Layout != nil && len(c.Pending) == 0 && !c.PendingParams
}

// plannerInput returns the planner's input for the staged layout. The bandwidth of each node is the observed
// rate at which the local node, self, sends to it.
func plannerInput(self rt.NodeID, c membership.Status) plan.ReportInput {
	in := plan.ReportInput{Previous: c.Layout, Roles: c.Roles, Params: c.Params, Names: uniqueNodeNames(c),
		Bandwidth: map[rt.NodeID]uint64{}}
	fastest := uint64(0)
	for _, n := range c.Nodes {
		if !n.Connected && !n.Removed {
			in.Down = append(in.Down, n.ID)
		}
		if n.Member.Encrypted {
			in.Encrypted = append(in.Encrypted, n.ID)
		}
		in.Bandwidth[n.ID] = n.Bandwidth
		fastest = max(fastest, n.Bandwidth)
	}
	in.Bandwidth[self] = fastest // the rate to its fastest receiver
	return in
}

// plannerInputWithDataSize is plannerInput plus the measured size of the stored data, if any, so that the planner
// rejects a layout that is too small to hold the data, and the sizes of the nodes' disks.
func (h *Handler) plannerInputWithDataSize(r request, c membership.Status) plan.ReportInput {
	in := h.plannerInputWithDiskSizes(r, c)
	if s, err := h.surveyHealth(r.ctx); err == nil && c.Layout != nil && s.EstimatePartitionBytes() > 0 {
		in.PartitionBytes = slices.Repeat([]uint64{uint64(s.EstimatePartitionBytes())}, c.Layout.Params.Partitions)
	}
	return in
}

// uniqueNodeNames returns a unique display name for each named node. Duplicate names and the names of removed
// nodes get the short node ID appended.
func uniqueNodeNames(c membership.Status) map[rt.NodeID]string {
	count := map[string]int{}
	for _, n := range c.Nodes {
		if !n.Removed {
			count[n.Member.Name]++
		}
	}
	names := map[rt.NodeID]string{}
	for _, n := range c.Nodes {
		switch name := n.Member.Name; {
		case name == "":
		case count[name] > 1 || n.Removed:
			names[n.ID] = name + "-" + n.ID.Short()
		default:
			names[n.ID] = name
		}
	}
	return names
}

func (h *Handler) applyLayout(r request, in ApplyRequest) (ApplyResult, error) {
	if err := h.Cluster.SyncWithVoters(r.ctx); err != nil {
		return ApplyResult{}, err
	}
	c, err := h.statusForPlanning(r)
	if err != nil {
		return ApplyResult{}, err
	}
	report, err := makePlan(r, h.plannerInputWithDataSize(r, c))
	if err != nil {
		return ApplyResult{}, err
	}
	if in.Version != 0 && in.Version != report.Number {
		return ApplyResult{}, errVersionMismatch(report, in.Version)
	}
	if noStagedChanges(c) {
		return ApplyResult{Version: c.Layout.Number, Unchanged: true}, nil
	}
	if c.Layout == nil && planRefusedFor(report, plan.TooFewNodes, plan.TooFewZones) {
		return ApplyResult{}, fmt.Errorf("%w: %s", membership.ErrNotReady, c.Missing)
	}
	if err := in.checkPlan(report); err != nil {
		return ApplyResult{}, err
	}
	return ApplyResult{Version: report.Number}, h.applyProtectedLayout(r, c, report.Next)
}

func planRefusedFor(r *plan.Report, codes ...plan.NoticeCode) bool {
	return slices.ContainsFunc(r.Refusals, func(n plan.Notice) bool { return slices.Contains(codes, n.Code) })
}

// checkPlan returns an error if the planned layout is infeasible or has warnings that c does not confirm.
func (c Confirmation) checkPlan(r *plan.Report) error {
	if err := CheckFeasible(r); err != nil {
		return err
	}
	var unconfirmed []plan.Notice
	var codes []string
	for _, n := range r.Warnings {
		if n.Confirm && !c.Yes && !slices.Contains(c.Confirm, string(n.Code)) {
			unconfirmed = append(unconfirmed, n)
			if !slices.Contains(codes, string(n.Code)) {
				codes = append(codes, string(n.Code))
			}
		}
	}
	if len(unconfirmed) == 0 {
		return nil
	}
	return &Error{Status: http.StatusConflict, Code: CodeConfirmationRequired,
		Message: fmt.Sprintf("layout version %d was not applied:\n%s", r.Number, formatNotices(unconfirmed)),
		Hint:    "if this is intended, confirm it with --confirm " + strings.Join(codes, ","), Notices: unconfirmed}
}

// CheckFeasible returns an error that explains why the layout in a report is infeasible, or nil if it is
// feasible.
func CheckFeasible(r *plan.Report) error {
	if len(r.Refusals) == 0 {
		return nil
	}
	return &Error{Status: http.StatusBadRequest, Code: "unsuitable_layout",
		Message: "the layout is not possible:\n" + formatNotices(r.Refusals), Notices: r.Refusals}
}

// formatNotices formats planner notices with their remedies, one per line.
func formatNotices(list []plan.Notice) string {
	var lines []string
	for _, n := range list {
		line := fmt.Sprintf("%s: %s", n.Code, n.Text)
		if n.Remedy != "" {
			line += "; " + n.Remedy
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n")
}

func (h *Handler) explainLayout(r request, _ NoBody) (LayoutExplanation, error) {
	c, err := h.statusForPlanning(r)
	if err != nil {
		return LayoutExplanation{}, err
	}
	in := plannerInput(h.Env.Self(), c)
	in.Next = c.Layout
	report, err := makePlan(r, in)
	if err != nil {
		return LayoutExplanation{}, err
	}
	if err := CheckFeasible(report); err != nil {
		return LayoutExplanation{}, err
	}
	e := LayoutExplanation{Report: *report}
	nameOrID := r.http.PathValue("node")
	if nameOrID == "" {
		e.Text = report.Explain()
		return e, nil
	}
	n, err := h.findNode(c, nameOrID)
	if err != nil {
		return LayoutExplanation{}, err
	}
	text, ok := report.ExplainNode(n.ID)
	if !ok {
		return LayoutExplanation{}, &Error{Status: http.StatusNotFound, Code: "no_such_node",
			Message: nameOrID + " has no role in the layout", Hint: "see granary layout show"}
	}
	e.Text = text
	return e, nil
}

// simulateLayout returns the layout that would result from the requested changes, without staging them.
func (h *Handler) simulateLayout(r request, in SimulateRequest) (LayoutSimulation, error) {
	c, err := h.statusForPlanning(r)
	if err != nil {
		return LayoutSimulation{}, err
	}
	if len(in.Add) > newNodesMax {
		return LayoutSimulation{}, badRequest("%d nodes to add: want at most %d", len(in.Add), newNodesMax)
	}
	input := plannerInput(h.Env.Self(), c)
	input.AnyBandwidth = in.Bandwidth
	if c.Layout != nil && !in.Staged {
		input.Roles, input.Params = c.Layout.Roles, c.Layout.Params
	}
	input.Roles = slices.Clone(input.Roles)
	if input.Params, err = in.ApplyTo(input.Params); err != nil {
		return LayoutSimulation{}, err
	}
	for _, change := range []func(membership.Status, *plan.ReportInput, SimulateRequest) error{h.simulateRemove,
		h.simulateResize, h.simulateAdd} {
		if err := change(c, &input, in); err != nil {
			return LayoutSimulation{}, err
		}
	}
	report, err := makePlan(r, input)
	if err != nil {
		return LayoutSimulation{}, err
	}
	if err := CheckFeasible(report); err != nil {
		return LayoutSimulation{}, err
	}
	return SimulationOf(report), nil
}

// findRole returns the index of a node's role in roles. nameOrID identifies the node as in findNode.
func (h *Handler) findRole(c membership.Status, roles []layout.Role, nameOrID string) (int, error) {
	n, err := h.findNode(c, nameOrID)
	if err != nil {
		return 0, err
	}
	i := slices.IndexFunc(roles, func(r layout.Role) bool { return r.Node == n.ID })
	if i < 0 {
		return 0, &Error{Status: http.StatusNotFound, Code: "no_such_node",
			Message: nameOrID + " has no role in this layout", Hint: "see granary layout show; add it instead"}
	}
	return i, nil
}

func (h *Handler) simulateRemove(c membership.Status, to *plan.ReportInput, in SimulateRequest) error {
	for _, nameOrID := range in.Remove {
		i, err := h.findRole(c, to.Roles, nameOrID)
		if err != nil {
			return err
		}
		to.Roles = slices.Delete(to.Roles, i, i+1)
	}
	return nil
}

func (h *Handler) simulateResize(c membership.Status, to *plan.ReportInput, in SimulateRequest) error {
	for _, resized := range in.Resize {
		i, err := h.findRole(c, to.Roles, resized.Node)
		if err != nil {
			return err
		}
		to.Roles[i].Capacity = resized.Capacity
	}
	return nil
}

func (h *Handler) simulateAdd(c membership.Status, to *plan.ReportInput, in SimulateRequest) error {
	for _, added := range in.Add {
		id := layout.NodeIDFromName(added.Name)
		if n, err := h.findNode(c, added.Name); err == nil { // an existing member without a role
			id = n.ID
		} else {
			to.Encrypted = append(to.Encrypted, id) // assume that a new node gets an encryption key
		}
		role := layout.Role{Node: id, Zone: layout.NormalizeZoneName(added.Zone), Capacity: added.Capacity}
		if added.Name == "" {
			return badRequest("a node to add has no name")
		}
		if slices.ContainsFunc(to.Roles, func(r layout.Role) bool { return r.Node == id }) {
			e := badRequest("%s is already in the layout", added.Name)
			e.Hint = "resize it, or add a node with a different name"
			return e
		}
		if err := checkZone(added.Zone); err != nil {
			return err
		}
		to.Roles = append(to.Roles, role)
		to.Names[id] = added.Name
	}
	return nil
}

// SimulationOf converts a planner report to a LayoutSimulation, including the partition table. The report's
// layout must be feasible.
func SimulationOf(r *plan.Report) LayoutSimulation {
	s := LayoutSimulation{Usable: r.Usable.After, Bound: r.Usable.Bound, PartitionSize: r.Usable.PartitionSize,
		Limiting: r.Limit.Limiting, Prices: map[string]float64{}, Version: r.Number, Split: r.Next.Split,
		Params: paramsOf(r.Next.Params), Report: r}
	if r.Usable.Before > 0 {
		s.Moves = r.Migration.Replicas
	}
	names := map[string]string{}
	for _, n := range r.Nodes {
		names[n.ID] = n.Name
		if n.Removed {
			continue
		}
		s.Nodes = append(s.Nodes, SimulatedNode{Name: n.Name, Zone: n.Zone, Capacity: n.Capacity,
			Partitions: n.After})
		if n.Capacity > 0 {
			s.Prices[n.Name] = n.Price
		}
	}
	for p := range layout.Partition(r.Next.Params.Partitions) {
		row := make([]string, 0, r.Next.Params.Replicas)
		for _, node := range r.Next.Replicas(p) {
			row = append(row, names[node.String()])
		}
		s.Table = append(s.Table, row)
	}
	return s
}
