package admin

import (
	"errors"
	"net/http"

	"granary/core/layout"
	"granary/core/layout/plan"
)

// buy returns the cheapest capacity to buy for a usable size. Nothing is staged.
func (h *Handler) buy(r request, in Buy) (plan.Order, error) {
	c, err := h.planned(r)
	if err != nil {
		return plan.Order{}, err
	}
	input := inputOf(h.Env.Self(), c)
	if c.Layout != nil && !in.Staged {
		input.Roles, input.Params = c.Layout.Roles, c.Layout.Params
	}
	return in.Order(input)
}

// Order returns what to buy for a cluster. It uses Roles, Params and Names of the input.
//
// Errors: *Error if nothing reaches the target, or a number is invalid.
func (in Buy) Order(cluster plan.Input) (plan.Order, error) {
	p := plan.Purchase{Roles: cluster.Roles, Params: cluster.Params, Names: cluster.Names, Target: in.Target,
		Prices: map[layout.ZoneName]float64{}, NewNodes: map[layout.ZoneName]int{}, AnyNodeMax: in.NodeMax,
		Unit: in.Unit}
	for zone, price := range in.Prices { //det:ok into another map
		p.Prices[layout.ZoneOf(zone)] = price
	}
	total := 0
	for zone, n := range in.NewNodes { //det:ok into another map
		if n < 0 || n > newNodesMax {
			return plan.Order{}, badRequest("%d new nodes in %.80s: want 0 to %d", n, zone, newNodesMax)
		}
		p.NewNodes[layout.ZoneOf(zone)] = n
		total += n
	}
	if total > newNodesMax {
		return plan.Order{}, badRequest("%d new nodes in all zones: want at most %d", total, newNodesMax)
	}
	order, err := plan.Buy(p)
	switch {
	case errors.Is(err, plan.ErrUnreachable):
		return plan.Order{}, &Error{Status: http.StatusConflict, Code: "unreachable_target",
			Message: err.Error(), Hint: "see granary layout explain for what limits"}
	case err != nil:
		return plan.Order{}, badRequest("%v", err)
	}
	return *order, nil
}

// newNodesMax bounds the nodes that a simulation or purchase may add, and so the time of the steps that
// cannot be interrupted.
const newNodesMax = 1000
