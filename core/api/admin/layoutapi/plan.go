package layoutapi

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/layout/plan"
	"granary/core/rt"
	"granary/core/service/members"
)

// PlanQuery holds the assumptions of a layout plan.
type PlanQuery struct {
	// Bandwidth is the bandwidth of each node in bytes per second, from which the duration of the migration is
	// estimated. 0 means unknown.
	Bandwidth uint64 `query:"bandwidth" json:"-"`
}

// PlanLayout returns the plan for the next layout version without applying it.
func (h *Handler) PlanLayout(r route.Request, q PlanQuery) (Plan, error) {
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
func makePlan(r route.Request, in plan.ReportInput) (*plan.Report, error) {
	in.Interrupt = r.Ctx.Err
	report, err := plan.BuildReport(in)
	if err == nil && report.Next != nil {
		hash := report.Next.Hash()
		report.ID = hex.EncodeToString(hash[:6])
	}
	return report, err
}

// statusForPlanning returns the cluster status, or an error if the node is not in a cluster.
func (h *Handler) statusForPlanning(route.Request) (membership.Status, error) {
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
	in := plan.ReportInput{
		Previous:  c.Layout,
		Roles:     c.Roles,
		Params:    c.Params,
		Names:     uniqueNodeNames(c),
		Bandwidth: map[rt.NodeID]uint64{},
	}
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
func (h *Handler) plannerInputWithDataSize(r route.Request, c membership.Status) plan.ReportInput {
	in := h.plannerInputWithDiskSizes(r, c)
	h.addDataSize(r, c, &in)
	return in
}

// addDataSize adds the sizes of the blocks and the rows, and each node's room for rows, to the planner's input. It
// leaves the sizes unknown if the cluster is empty.
func (h *Handler) addDataSize(r route.Request, c membership.Status, in *plan.ReportInput) {
	survey, err := h.Health.Survey(r.Ctx)
	if err != nil || c.Layout == nil {
		return
	}
	blockBytes := uint64(survey.EstimatePartitionBytes())
	if blockBytes == 0 && !survey.HasContent() {
		return
	}
	in.PartitionBytes = slices.Repeat([]uint64{blockBytes}, c.Layout.Params.Partitions)

	rows := h.Health.SurveyRows(r.Ctx, in.Params.Partitions)
	in.RowBytes = rows.Bytes
	in.Unmeasured = rows.Unmeasured
	in.MetadataRoom = map[rt.NodeID]plan.MetadataRoom{}
	for _, n := range c.Nodes {
		disk, isKnown := rows.Disks[n.ID]
		if !isKnown {
			continue
		}
		room := plan.MetadataRoom{
			Free:    uint64(disk.Free),
			Reserve: uint64(disk.RepairReserve),
		}
		if disk.HoldsAllBlocks { // a node that blocks have filled migrates as usual, with its rows in the reserve
			room = plan.MetadataRoom{Free: room.Free + room.Reserve}
		}
		in.MetadataRoom[n.ID] = room
	}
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
			names[n.ID] = members.QualifiedName(n)
		default:
			names[n.ID] = name
		}
	}
	return names
}

// ApplyLayout serves POST /v1/layout/apply.
func (h *Handler) ApplyLayout(r route.Request, in ApplyRequest) (ApplyResult, error) {
	c, next, err := h.checkStagedLayout(r, in)
	if err != nil {
		return ApplyResult{}, err
	}
	if next == nil {
		return ApplyResult{Version: c.Layout.Number, Unchanged: true}, nil
	}
	return ApplyResult{Version: next.Number}, h.applyProtectedLayout(r, c, next)
}

// checkStagedLayout returns the version that the staged changes lead to, if the request allows it. next is nil if no
// changes are staged.
func (h *Handler) checkStagedLayout(r route.Request, in ApplyRequest) (c membership.Status, next *layout.Version,
	err error) {
	if err := h.Cluster.SyncWithVoters(r.Ctx); err != nil {
		return c, nil, err
	}
	if c, err = h.statusForPlanning(r); err != nil {
		return c, nil, err
	}
	report, err := makePlan(r, h.plannerInputWithDataSize(r, c))
	if err != nil {
		return c, nil, err
	}

	if err := in.checkUnchanged(report); err != nil {
		return c, nil, err
	}
	if noStagedChanges(c) {
		return c, nil, nil
	}
	if c.Layout == nil && planRefusedFor(report, plan.TooFewNodes, plan.TooFewZones) {
		return c, nil, fmt.Errorf("%w: %s", membership.ErrNotReady, c.Missing)
	}
	return c, report.Next, in.checkPlan(report)
}

// checkUnchanged returns an error if the request names another version or plan than that of the report.
func (in ApplyRequest) checkUnchanged(r *plan.Report) error {
	switch {
	case in.Version != 0 && in.Version != r.Number:
		return fmt.Errorf("the next layout is version %d, not %d: %w", r.Number, in.Version, membership.ErrChanged)
	case in.Plan != "" && in.Plan != r.ID:
		return fmt.Errorf("plan %.20s is no longer the current one, and was not applied: %w", in.Plan,
			membership.ErrChanged)
	}
	return nil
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
	e := route.ConfirmationRequired(
		fmt.Sprintf("layout version %d was not applied:\n%s", r.Number, formatNotices(unconfirmed)),
		"if this is intended, confirm it with --confirm "+strings.Join(codes, ",")+" --plan "+r.ID)
	e.Notices = unconfirmed
	return e
}

// CheckFeasible returns an error that explains why the layout in a report is infeasible, or nil if it is
// feasible.
func CheckFeasible(r *plan.Report) error {
	if len(r.Refusals) == 0 {
		return nil
	}
	return &route.Error{
		Status:  http.StatusBadRequest,
		Code:    "unsuitable_layout",
		Message: "the layout is not possible:\n" + formatNotices(r.Refusals),
		Notices: r.Refusals,
	}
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

// ExplainLayout serves GET /v1/layout/explain and GET /v1/layout/explain/{node}.
func (h *Handler) ExplainLayout(r route.Request, _ route.NoBody) (LayoutExplanation, error) {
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
	nameOrID := r.HTTP.PathValue("node")
	if nameOrID == "" {
		e.Text = report.Explain()
		return e, nil
	}

	n, err := route.FindNode(c, nameOrID)
	if err != nil {
		return LayoutExplanation{}, err
	}

	text, ok := report.ExplainNode(n.ID)
	if !ok {
		return LayoutExplanation{}, route.NoSuchNode(nameOrID+" has no role in the layout", "see granary layout show")
	}
	e.Text = text
	return e, nil
}

// applyProtectedLayout applies a layout. Unless it keeps the same storage nodes and redundancy (see
// preservesRedundancy), it must first pass the object lock waiting period.
func (h *Handler) applyProtectedLayout(r route.Request, c membership.Status, next *layout.Version) error {
	adopt := func() error { return h.Cluster.LayoutChanger().ApplyVersion(r.Ctx, next) }
	if c.Layout == nil || preservesRedundancy(c.Layout, next) {
		return adopt()
	}
	return h.Delays.RunProtected(r, describeApplication(c, next), adopt)
}

// describeApplication describes the application of a layout for RunProtected.
func describeApplication(c membership.Status, next *layout.Version) lockapi.Operation {
	var names, roles []string
	for _, role := range next.Roles {
		roles = append(roles, fmt.Sprintf("%s %q %d", role.Node.String(), role.Zone, role.Capacity))
		if role.IsStorageNode() {
			names = append(names, cmp.Or(members.Name(c, role.Node), role.Node.Short()))
		}
	}

	text := fmt.Sprintf("apply layout version %d with replicas=%d on %d storage nodes (%.200s)", next.Number,
		next.Params.Replicas, len(names), strings.Join(names, ", "))
	if next.Params.HasCode() {
		text += " and the erasure code " + next.Params.CodeName()
	}
	return lockapi.Operation{Text: text, Arguments: []any{roles, paramsOf(next.Params)}}
}

// preservesRedundancy reports whether the next layout has the same storage nodes in the same zones, the same
// zone and region constraints, at least as many replicas, and no new erasure code. Zones are only labels, so
// relabelling a node can put all replicas of a partition in one physical location.
func preservesRedundancy(live, next *layout.Version) bool {
	storage := func(v *layout.Version) []layout.Role {
		return slices.DeleteFunc(slices.Clone(v.Roles), func(r layout.Role) bool { return !r.IsStorageNode() })
	}
	sameNodeAndZone := func(a, b layout.Role) bool { return a.Node == b.Node && a.Zone == b.Zone }
	return next.Params.Replicas >= live.Params.Replicas && next.Params.MinZones == live.Params.MinZones &&
		next.Params.MinRegions == live.Params.MinRegions &&
		(next.Params.Data == live.Params.Data || !next.Params.HasCode()) &&
		slices.EqualFunc(storage(live), storage(next), sameNodeAndZone)
}
