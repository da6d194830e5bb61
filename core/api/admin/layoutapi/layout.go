package layoutapi

import (
	"cmp"
	"strings"
	"unicode"
	"unicode/utf8"

	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/service/members"
)

// GetLayout serves GET /v1/layout.
func (h *Handler) GetLayout(r route.Request, _ route.NoBody) (Layout, error) {
	c := h.Cluster.Status()
	if len(c.ID) == 0 {
		return Layout{}, membership.ErrNoCluster
	}

	l := Layout{
		Params:   paramsOf(c.Params),
		Roles:    []Role{},
		Staged:   changesOf(c, c.Pending),
		Missing:  c.Missing,
		Warnings: h.stagedCapacityWarnings(r, c),
	}
	if c.Layout != nil {
		l.Version = c.Layout.Number
		l.Usable = c.Layout.UsableCapacity()
		l.Params = paramsOf(c.Layout.Params)
		l.UsableCoded = c.Layout.CodedCapacity()
		for _, role := range c.Layout.Roles {
			l.Roles = append(l.Roles, roleOf(c, role))
		}
		if c.PendingParams {
			l.StagedParams = new(paramsOf(c.Params))
		}
	}
	return l, nil
}

func paramsOf(p layout.Params) Params {
	return Params{
		Replicas:   p.Replicas,
		MinZones:   p.MinZones,
		MinRegions: p.MinRegions,
		Partitions: p.Partitions,
		Tolerance:  p.Tolerance,
		Code:       p.CodeName(),

		WantedReplicas: p.WantedReplicas,
	}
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
		change := RoleChange{Node: p.Node.String(), Name: members.Name(c, p.Node)}
		if p.From != nil {
			change.From = new(roleOf(c, *p.From))
		}
		if p.To != nil {
			change.To = new(roleOf(c, *p.To))
		}
		list = append(list, change)
	}
	return list
}

// StageRole serves POST /v1/layout/assign.
func (h *Handler) StageRole(r route.Request, in AssignRoleRequest) (Layout, error) {
	c, err := h.statusForStaging(r)
	if err != nil {
		return Layout{}, err
	}
	n, err := route.FindNode(c, in.Node)
	if err != nil {
		return Layout{}, err
	}

	switch {
	case in.Gateway && in.Capacity > 0:
		return Layout{}, route.BadRequest("a gateway node cannot have a capacity")
	case !in.Gateway && in.Capacity == 0:
		in.Capacity = n.Capacity
	}
	if !in.Gateway && in.Capacity == 0 {
		return Layout{}, route.BadRequest("no capacity specified, and the node has no current capacity")
	}
	in.Zone = cmp.Or(in.Zone, string(n.Zone))
	if err := CheckZone(in.Zone); err != nil {
		return Layout{}, err
	}

	role := layout.Role{Node: n.ID, Zone: layout.NormalizeZoneName(in.Zone), Capacity: in.Capacity, Tags: in.Tags}
	if err := h.Cluster.LayoutChanger().StageRole(r.Ctx, role); err != nil {
		return Layout{}, err
	}
	return h.GetLayout(r, nil)
}

// StageRoleRemoval serves POST /v1/layout/remove.
func (h *Handler) StageRoleRemoval(r route.Request, in RetireRequest) (Layout, error) {
	c, err := h.statusForStaging(r)
	if err != nil {
		return Layout{}, err
	}
	n, err := route.FindNode(c, in.Node)
	if err != nil {
		return Layout{}, err
	}
	stage := h.Cluster.LayoutChanger().StageRoleRemoval
	if in.Fit {
		stage = h.Cluster.LayoutChanger().StageDeparture
	}
	if err := stage(r.Ctx, n.ID); err != nil {
		return Layout{}, err
	}
	return h.GetLayout(r, nil)
}

// StageParams serves POST /v1/layout/params.
func (h *Handler) StageParams(r route.Request, in StageParamsRequest) (Layout, error) {
	c, err := h.statusForStaging(r)
	if err != nil {
		return Layout{}, err
	}
	if in == (StageParamsRequest{}) {
		e := route.BadRequest("no parameter specified")
		e.Hint = "specify replicas, min_zones, min_regions, partitions, tolerance or code; the others stay unchanged"
		return Layout{}, e
	}

	var invalid error
	err = h.Cluster.LayoutChanger().StageParams(r.Ctx, func(p *layout.Params) {
		var next layout.Params
		// The first layout is applied automatically, so nobody could confirm the risks of its code.
		next, invalid = in.ApplyTo(*p)
		if invalid == nil && c.Layout == nil && next.HasCode() &&
			(next.CodeName() != p.CodeName() || next.MinZones < p.MinZones) {
			invalid = route.BadRequest("an erasure code can be set only by granary init, or after the first layout")
		}
		if invalid == nil {
			*p = next
		}
	})

	if err := cmp.Or(invalid, err); err != nil {
		return Layout{}, err
	}
	return h.GetLayout(r, nil)
}

// ApplyTo returns p with the parameters that are set in the request replaced. The minimums of zones and regions fall
// with the number of replicas, unless the request sets them.
//
// Errors: the erasure code is invalid, or does not match the number of replicas.
func (r StageParamsRequest) ApplyTo(p layout.Params) (layout.Params, error) {
	if r.Replicas != nil || r.Code != nil { // a new choice replaces the earlier one
		p.WantedReplicas = 0
	}
	if r.MinRegions != nil {
		p.WantedRegions = 0
	}
	p, err := WithCode(p, r.Code, r.Replicas)
	p.MinZones = layout.FitMinZones(p.MinZones, p.Replicas)
	p.MinRegions = min(p.MinRegions, p.Replicas) // zero would not spread the replicas over regions at all
	p.MinZones = *cmp.Or(r.MinZones, &p.MinZones)
	p.MinRegions = *cmp.Or(r.MinRegions, &p.MinRegions)
	p.Partitions = *cmp.Or(r.Partitions, &p.Partitions)
	p.Tolerance = *cmp.Or(r.Tolerance, &p.Tolerance)
	return p, err
}

// StageRevert serves POST /v1/layout/revert.
func (h *Handler) StageRevert(r route.Request, in RevertRequest) (Layout, error) {
	if _, err := h.statusForStaging(r); err != nil {
		return Layout{}, err
	}
	if err := h.Cluster.LayoutChanger().StageRevert(r.Ctx, in.To); err != nil {
		return Layout{}, err
	}
	return h.GetLayout(r, nil)
}

// statusForStaging returns the cluster status, or an error if layout changes cannot be staged on this node.
func (h *Handler) statusForStaging(r route.Request) (membership.Status, error) {
	if h.ProcessInfo(r.Ctx).Dev {
		return membership.Status{}, route.ErrDevStore()
	}
	return h.statusForPlanning(r)
}

// GetLayoutHistory serves GET /v1/layout/history.
func (h *Handler) GetLayoutHistory(route.Request, route.NoBody) ([]LayoutHistoryEntry, error) {
	c := h.Cluster.Status()
	if len(c.ID) == 0 {
		return nil, membership.ErrNoCluster
	}
	list := []LayoutHistoryEntry{}
	for _, v := range h.Cluster.LayoutHistory() {
		list = append(list, LayoutHistoryEntry{
			Version: v.Number,
			Hash:    v.Hash.String(),
			Created: v.Made.Time(),
			Live:    c.Layout != nil && v.Number == c.Layout.Number,
			Params:  paramsOf(v.Params),
			Changes: changesOf(c, v.Changes),
			Usable:  v.Usable,
			Moves:   v.Moves,
		})
	}
	return list, nil
}

// zoneNameMax is the maximum length of a zone name, in bytes.
const zoneNameMax = 64

// CheckZone checks that a zone name is a short line of UTF-8 without control characters or surrounding
// whitespace.
func CheckZone(zone string) error {
	if len(zone) > zoneNameMax || !utf8.ValidString(zone) || strings.TrimSpace(zone) != zone ||
		strings.ContainsFunc(zone, unicode.IsControl) {
		return route.BadRequest("zone %.80q: want at most %d bytes of text, without control characters or surrounding "+
			"whitespace", zone, zoneNameMax)
	}
	return nil
}
