package layoutapi

import (
	"slices"

	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/layout/plan"
)

// SimulateLayout returns the layout that would result from the requested changes, without staging them.
func (h *Handler) SimulateLayout(r route.Request, in SimulateRequest) (LayoutSimulation, error) {
	c, err := h.statusForPlanning(r)
	if err != nil {
		return LayoutSimulation{}, err
	}
	if len(in.Add) > newNodesMax {
		return LayoutSimulation{}, route.BadRequest("%d nodes to add: want at most %d", len(in.Add), newNodesMax)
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
	if err := in.changeRoles(c, &input); err != nil {
		return LayoutSimulation{}, err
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

// findRole returns the index of a node's role in roles. nameOrID identifies the node as in Find.
func findRole(c membership.Status, roles []layout.Role, nameOrID string) (int, error) {
	n, err := route.FindNode(c, nameOrID)
	if err != nil {
		return 0, err
	}
	i := slices.IndexFunc(roles, func(r layout.Role) bool { return r.Node == n.ID })
	if i < 0 {
		return 0, route.NoSuchNode(nameOrID+" has no role in this layout", "see granary layout show; add it instead")
	}
	return i, nil
}

// changeRoles removes, resizes and adds the nodes of the request, in that order.
func (in SimulateRequest) changeRoles(c membership.Status, to *plan.ReportInput) error {
	for _, nameOrID := range in.Remove {
		i, err := findRole(c, to.Roles, nameOrID)
		if err != nil {
			return err
		}
		to.Roles = slices.Delete(to.Roles, i, i+1)
	}

	for _, resized := range in.Resize {
		i, err := findRole(c, to.Roles, resized.Node)
		if err != nil {
			return err
		}
		to.Roles[i].Capacity = resized.Capacity
	}

	for _, added := range in.Add {
		id := layout.NodeIDFromName(added.Name)
		if n, err := route.FindNode(c, added.Name); err == nil { // an existing member without a role
			id = n.ID
		} else {
			to.Encrypted = append(to.Encrypted, id) // assume that a new node gets an encryption key
		}

		role := layout.Role{Node: id, Zone: layout.NormalizeZoneName(added.Zone), Capacity: added.Capacity}
		if added.Name == "" {
			return route.BadRequest("a node to add has no name")
		}
		if slices.ContainsFunc(to.Roles, func(r layout.Role) bool { return r.Node == id }) {
			e := route.BadRequest("%s is already in the layout", added.Name)
			e.Hint = "resize it, or add a node with a different name"
			return e
		}
		if err := CheckZone(added.Zone); err != nil {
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
	s := LayoutSimulation{
		Usable:        r.Usable.After,
		Bound:         r.Usable.Bound,
		PartitionSize: r.Usable.PartitionSize,
		Limiting:      r.Limit.Limiting,
		Prices:        map[string]float64{},
		Version:       r.Number,
		Split:         r.Next.Split,
		Params:        paramsOf(r.Next.Params),
		Report:        r,
	}
	if r.Usable.Before > 0 {
		s.Moves = r.Migration.Replicas
	}

	names := map[string]string{}
	for _, n := range r.Nodes {
		names[n.ID] = n.Name
		if n.Removed {
			continue
		}
		s.Nodes = append(s.Nodes, SimulatedNode{
			Name:       n.Name,
			Zone:       n.Zone,
			Capacity:   n.Capacity,
			Partitions: n.After,
		})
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
