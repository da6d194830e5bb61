package layoutapi

import (
	"context"

	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/service/diagnosis"
	"granary/core/service/members"
)

// NodePlan is the plan of the removal or the replacement of a node.
type NodePlan struct {
	// Refusal is the reason why there is no plan. If it is present, the other fields are empty.
	Refusal string `json:"refusal,omitempty"`
	diagnosis.NodePlan
	// NewParams has the parameters of the layout afterwards.
	NewParams Params `json:"params,omitzero"`
	// Confirm has the codes of the planner's warnings that the steps describe.
	Confirm []string `json:"confirm,omitempty"`
}

// PlanRemoval serves GET /v1/nodes/{node}/removal-plan.
func (h *Handler) PlanRemoval(r route.Request, _ route.NoBody) (out NodePlan, err error) {
	c := h.Diagnosis.ClusterStatus(r.Ctx)
	n, err := route.FindNode(c, r.HTTP.PathValue("node"))
	if err != nil {
		return out, err
	}
	if out.NodePlan, err = diagnosis.PlanRemoval(c, n, h.Env.Self()); err != nil {
		return NodePlan{Refusal: err.Error()}, nil
	}
	out.NewParams = paramsOf(out.Params)
	if len(out.Nodes) == 0 {
		return out, nil
	}

	c.Roles, c.Params = out.Roles, c.FitParams(c.Params, out.Roles)
	report, err := makePlan(r, h.plannerInputWithDataSize(r, c))
	if err != nil {
		return out, err
	}
	if err := CheckFeasible(report); err != nil {
		return NodePlan{Refusal: err.Error() + "\nNothing was changed. See also granary layout params"}, nil
	}
	for _, w := range report.Warnings {
		if w.Confirm {
			out.Steps[0] += "\nWarning: " + w.Text + "."
			out.Confirm = append(out.Confirm, string(w.Code))
		}
	}
	return out, nil
}

// PlanReplacement serves GET /v1/nodes/{node}/replacement-plan.
func (h *Handler) PlanReplacement(r route.Request, _ route.NoBody) (out NodePlan, err error) {
	c := h.Diagnosis.ClusterStatus(r.Ctx)
	n, err := route.FindNode(c, r.HTTP.PathValue("node"))
	if err != nil {
		return out, err
	}
	if out.NodePlan, err = diagnosis.PlanReplacement(c, n); err != nil {
		return NodePlan{Refusal: err.Error()}, nil
	}
	out.NewParams = paramsOf(out.Params)
	return out, nil
}

// ScheduleRemoval serves POST /v1/nodes/{node}/schedule-removal.
func (h *Handler) ScheduleRemoval(r route.Request, in ScheduleRemovalRequest) (route.EmptyResponse, error) {
	return h.schedule(r, in, "remove", h.Cluster.ScheduleRemoval)
}

// ScheduleRole serves POST /v1/nodes/{node}/schedule-role.
func (h *Handler) ScheduleRole(r route.Request, in ScheduleRemovalRequest) (route.EmptyResponse, error) {
	return h.schedule(r, in, "keep", h.Cluster.ScheduleRole)
}

// schedule passes the staged layout to record. verb names the action in the description of the operation.
func (h *Handler) schedule(r route.Request, in ScheduleRemovalRequest, verb string,
	record func(context.Context, rt.NodeID, *layout.Version) error) (route.EmptyResponse, error) {
	n, err := route.FindNode(h.Cluster.Status(), r.HTTP.PathValue("node"))
	if err != nil {
		return route.EmptyResponse{}, err
	}
	var next *layout.Version
	op := lockapi.Operation{Text: "wait for the migration"}
	if in.Version != 0 {
		var c membership.Status
		if c, next, err = h.checkStagedLayout(r, ApplyRequest(in)); err != nil {
			return route.EmptyResponse{}, err
		}
		if next != nil {
			op = describeApplication(c, next)
		}
	}
	op.Text += ", and then " + verb + " node " + members.DisplayName(n)
	op.Arguments = []any{op.Arguments, n.ID.String()}
	return route.EmptyResponse{}, h.Delays.RunProtected(r, op,
		func() error { return record(r.Ctx, n.ID, next) })
}
