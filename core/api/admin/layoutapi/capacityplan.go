package layoutapi

import (
	"errors"
	"net/http"

	"granary/core/api/admin/route"
	"granary/core/layout"
	"granary/core/layout/plan"
)

// PlanCapacity returns the cheapest additional capacity that reaches a target usable size. It does not stage
// any change.
func (h *Handler) PlanCapacity(r route.Request, in CapacityPlanRequest) (plan.ExpansionPlan, error) {
	c, err := h.statusForPlanning(r)
	if err != nil {
		return plan.ExpansionPlan{}, err
	}
	input := plannerInput(h.Env.Self(), c)
	if c.Layout != nil && !in.Staged {
		input.Roles, input.Params = c.Layout.Roles, c.Layout.Params
	}
	return in.ComputeOrder(input)
}

// ComputeOrder computes the cheapest capacity to buy in each zone to reach the target usable size. It uses
// the Roles, Params and Names of the input.
//
// Errors: *Error if the target is unreachable or a number is invalid.
func (r CapacityPlanRequest) ComputeOrder(cluster plan.ReportInput) (plan.ExpansionPlan, error) {
	p := plan.ExpansionRequest{
		Roles:    cluster.Roles,
		Params:   cluster.Params,
		Names:    cluster.Names,
		Target:   r.Target,
		Prices:   map[layout.ZoneName]float64{},
		NewNodes: map[layout.ZoneName]int{},
		NodeMax:  r.NodeMax,
		Unit:     r.Unit,
	}
	for zone, price := range r.Prices { //det:ok into another map
		p.Prices[layout.NormalizeZoneName(zone)] = price
	}

	total := 0
	for zone, n := range r.NewNodes { //det:ok into another map
		if n < 0 || n > newNodesMax {
			return plan.ExpansionPlan{}, route.BadRequest("%d new nodes in %.80s: want 0 to %d", n, zone, newNodesMax)
		}
		p.NewNodes[layout.NormalizeZoneName(zone)] = n
		total += n
	}

	if total > newNodesMax {
		return plan.ExpansionPlan{}, route.BadRequest("%d new nodes in all zones: want at most %d", total, newNodesMax)
	}
	order, err := plan.CheapestExpansion(p)
	switch {
	case errors.Is(err, plan.ErrUnreachable):
		return plan.ExpansionPlan{}, &route.Error{
			Status:  http.StatusConflict,
			Code:    "unreachable_target",
			Message: err.Error(),
			Hint:    "see granary layout explain for the limiting nodes and zones",
		}
	case err != nil:
		return plan.ExpansionPlan{}, route.BadRequest("%v", err)
	}
	return *order, nil
}

// newNodesMax limits the nodes that a simulation or purchase may add. This bounds the duration of the
// planning steps that cannot be interrupted.
const newNodesMax = 1000
