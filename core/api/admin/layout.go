package admin

import (
	"cmp"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/rt"
)

func (h *Handler) getLayout(r request, _ NoBody) (Layout, error) {
	c := h.Cluster.Status()
	if len(c.ID) == 0 {
		return Layout{}, membership.ErrNoCluster
	}
	l := Layout{Params: paramsOf(c.Params), Roles: []Role{}, Staged: changesOf(c, c.Pending),
		Missing: c.Missing, Warnings: h.stagedCapacityWarnings(r, c)}
	if c.Layout != nil {
		l.Version, l.Usable, l.Params = c.Layout.Number, c.Layout.UsableCapacity(), paramsOf(c.Layout.Params)
		l.UsableCoded = c.Layout.CodedCapacity()
		for _, role := range c.Layout.Roles {
			l.Roles = append(l.Roles, roleOf(c, role))
		}
		if c.PendingParams {
			wanted := paramsOf(c.Params)
			l.StagedParams = &wanted
		}
	}
	return l, nil
}

func paramsOf(p layout.Params) Params {
	return Params{Replicas: p.Replicas, MinZones: p.MinZones, MinRegions: p.MinRegions,
		Partitions: p.Partitions, Tolerance: p.Tolerance, Code: p.CodeName()}
}

func roleOf(c membership.Status, r layout.Role) Role {
	role := Role{Node: r.Node.String(), Zone: string(r.Zone), Capacity: r.Capacity, Tags: r.Tags}
	for _, n := range c.Nodes {
		if n.ID == r.Node {
			role.Name, role.Partitions = n.Member.Name, n.Partitions
		}
	}
	return role
}

func changesOf(c membership.Status, changes []layout.RoleChange) []RoleChange {
	list := []RoleChange{}
	for _, p := range changes {
		change := RoleChange{Node: p.Node.String(), Name: nodeName(c, p.Node)}
		if p.From != nil {
			from := roleOf(c, *p.From)
			change.From = &from
		}
		if p.To != nil {
			to := roleOf(c, *p.To)
			change.To = &to
		}
		list = append(list, change)
	}
	return list
}

// nodeName returns the name of the node with the given ID, or "" if it has none.
func nodeName(c membership.Status, id rt.NodeID) string {
	for _, n := range c.Nodes {
		if n.ID == id {
			return n.Member.Name
		}
	}
	return ""
}

func (h *Handler) assignRole(r request, in AssignRoleRequest) (Layout, error) {
	c, err := h.statusForStaging(r)
	if err != nil {
		return Layout{}, err
	}
	n, err := h.findNode(c, in.Node)
	if err != nil {
		return Layout{}, err
	}
	switch {
	case in.Gateway && in.Capacity > 0:
		return Layout{}, badRequest("a gateway node cannot have a capacity")
	case !in.Gateway && in.Capacity == 0:
		in.Capacity = n.Capacity
	}
	if !in.Gateway && in.Capacity == 0 {
		return Layout{}, badRequest("no capacity specified, and the node has no current capacity")
	}
	in.Zone = cmp.Or(in.Zone, string(n.Zone))
	if err := checkZone(in.Zone); err != nil {
		return Layout{}, err
	}
	role := layout.Role{Node: n.ID, Zone: layout.NormalizeZoneName(in.Zone), Capacity: in.Capacity, Tags: in.Tags}
	if err := h.Cluster.StageRole(r.ctx, role); err != nil {
		return Layout{}, err
	}
	return h.getLayout(r, nil)
}

func (h *Handler) retireNode(r request, in RetireRequest) (Layout, error) {
	c, err := h.statusForStaging(r)
	if err != nil {
		return Layout{}, err
	}
	n, err := h.findNode(c, in.Node)
	if err != nil {
		return Layout{}, err
	}
	if err := h.Cluster.StageRoleRemoval(r.ctx, n.ID); err != nil {
		return Layout{}, err
	}
	return h.getLayout(r, nil)
}

func (h *Handler) stageParams(r request, in StageParamsRequest) (Layout, error) {
	c, err := h.statusForStaging(r)
	if err != nil {
		return Layout{}, err
	}
	if in == (StageParamsRequest{}) {
		e := badRequest("no parameter specified")
		e.Hint = "specify replicas, min_zones, min_regions, partitions, tolerance or code; the others stay unchanged"
		return Layout{}, e
	}
	var invalid error
	err = h.Cluster.StageParams(r.ctx, func(p *layout.Params) {
		var next layout.Params
		// The first layout is applied automatically, so nobody could confirm the risks of its code.
		if next, invalid = in.ApplyTo(*p); invalid == nil && c.Layout == nil && next.HasCode() &&
			(next.CodeName() != p.CodeName() || next.MinZones < p.MinZones) {
			invalid = badRequest("an erasure code can be set only by granary init, or after the first layout")
		}
		if invalid == nil {
			*p = next
		}
	})
	if err := cmp.Or(invalid, err); err != nil {
		return Layout{}, err
	}
	return h.getLayout(r, nil)
}

// ApplyTo returns p with the parameters that are set in the request replaced.
//
// Errors: the erasure code is invalid, or does not match the number of replicas.
func (in StageParamsRequest) ApplyTo(p layout.Params) (layout.Params, error) {
	for _, f := range []struct{ from, to *int }{{in.MinZones, &p.MinZones},
		{in.MinRegions, &p.MinRegions}, {in.Partitions, &p.Partitions}, {in.Tolerance, &p.Tolerance}} {
		if f.from != nil {
			*f.to = *f.from
		}
	}
	return withCode(p, in.Code, in.Replicas)
}

func (h *Handler) revertLayout(r request, in RevertRequest) (Layout, error) {
	if _, err := h.statusForStaging(r); err != nil {
		return Layout{}, err
	}
	if err := h.Cluster.StageRevert(r.ctx, in.To); err != nil {
		return Layout{}, err
	}
	return h.getLayout(r, nil)
}

// statusForStaging returns the cluster status, or an error if layout changes cannot be staged on this node.
func (h *Handler) statusForStaging(r request) (membership.Status, error) {
	if h.ProcessInfo(r.ctx).Dev {
		return membership.Status{}, errDevStore()
	}
	return h.statusForPlanning(r)
}

func (h *Handler) layoutHistory(request, NoBody) ([]LayoutHistoryEntry, error) {
	c := h.Cluster.Status()
	if len(c.ID) == 0 {
		return nil, membership.ErrNoCluster
	}
	list := []LayoutHistoryEntry{}
	for _, v := range h.Cluster.LayoutHistory() {
		list = append(list, LayoutHistoryEntry{Version: v.Number, Hash: v.Hash.String(), Created: v.Made.Time(),
			Live: c.Layout != nil && v.Number == c.Layout.Number, Params: paramsOf(v.Params),
			Changes: changesOf(c, v.Changes), Usable: v.Usable, Moves: v.Moves})
	}
	return list, nil
}
