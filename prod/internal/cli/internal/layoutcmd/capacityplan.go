package layoutcmd

import (
	"errors"
	"fmt"
	"math"

	"granary/core/api/admin"
	"granary/core/api/admin/layoutapi"
	"granary/core/layout/plan"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/config/clusterfile"
)

type layoutCapacityCmd struct {
	To              app.Size           `required:"" placeholder:"SIZE" help:"Target usable capacity, such as 25T."`
	Price           map[string]float64 `required:"" mapsep:"," placeholder:"ZONE=PRICE" help:"Price per TB in a zone."`
	MaxNodeCapacity app.Size           `placeholder:"SIZE" help:"Maximum capacity to which a node can grow."`
	NewNode         map[string]int     `mapsep:"," placeholder:"ZONE=N" help:"Maximum number of new nodes in a zone."`
	Unit            app.Size           `placeholder:"SIZE" help:"Smallest capacity for sale (default: 1G)."`
	Roles           string             `placeholder:"FILE" help:"Read node roles from a file, without a server."`
	Staged          bool               `help:"Start from the staged changes instead of the live layout."`
}

// Run prints the cheapest combination of added capacity and new nodes that brings the cluster's usable
// capacity to the target.
func (c layoutCapacityCmd) Run(a *app.App) error {
	in, err := c.buildRequest()
	if err != nil {
		return err
	}
	var order plan.ExpansionPlan
	switch {
	case c.Roles != "" && c.Staged:
		return app.UsageError(errStagedWithRoles)
	case c.Roles != "":
		order, err = planCapacityOffline(c.Roles, in)
	default:
		err = app.Call(a, admin.PlanCapacity, in, &order)
	}
	if err != nil {
		return err
	}
	return a.PrintResult(order, func() { a.Printf("%s", order.Text()) })
}

// errStagedWithRoles rejects the combination of --staged and --roles.
var errStagedWithRoles = errors.New("--staged requires a running cluster and cannot be combined with --roles")

// buildRequest validates the flags and converts them to an admin API request.
func (c layoutCapacityCmd) buildRequest() (layoutapi.CapacityPlanRequest, error) {
	in := layoutapi.CapacityPlanRequest{
		Target:   uint64(c.To),
		Prices:   c.Price,
		NodeMax:  uint64(c.MaxNodeCapacity),
		NewNodes: c.NewNode,
		Unit:     uint64(c.Unit),
		Staged:   c.Staged,
	}

	for zone, price := range c.Price {
		if !(price > 0) || math.IsInf(price, 0) {
			return in, app.UsageError(fmt.Errorf("--price %s=%g: must be greater than 0", zone, price))
		}
	}
	return in, nil
}

// planCapacityOffline computes the purchase for the cluster described in a roles file, without a server.
func planCapacityOffline(path string, in layoutapi.CapacityPlanRequest) (order plan.ExpansionPlan, err error) {
	f, err := clusterfile.Read(path)
	if err != nil {
		return order, app.UsageError(err)
	}
	return in.ComputeOrder(plan.ReportInput{Roles: f.Roles(), Params: f.Params, Names: f.NodeNames()})
}
