package plan

import (
	"cmp"
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// Limits of the variants in a report.
const (
	// frontierMax is the largest table, in replicas, for which other tolerances are tried.
	frontierMax = 200_000
	// lossesMax is the most nodes whose losses are tried one by one.
	lossesMax = 200
)

// tolerances are those of the frontier, in ten-thousandths.
var tolerances = []int{0, 50, 100, 200, 500}

// frontier assigns the layout again with other tolerances.
func (m *maker) frontier() {
	if m.in.Previous == nil || m.in.Next != nil || len(m.Next.Table) > frontierMax {
		return
	}
	chosen := m.in.Params.Tolerance
	all := append(slices.Clip(tolerances), chosen)
	slices.Sort(all)
	for _, tolerance := range slices.Compact(all) {
		if m.in.interrupted() != nil {
			return
		}
		f := FrontierPoint{Tolerance: tolerance, Replicas: m.Migration.Replicas, Bytes: m.Migration.Bytes,
			Usable: m.Usable.After, Chosen: true}
		if tolerance != chosen {
			f = tolerating(m.in, tolerance)
		}
		m.Frontier = append(m.Frontier, f)
	}
}

// tolerating returns the effect of a tolerance. A layout with another tolerance must exist.
func tolerating(in Input, tolerance int) FrontierPoint {
	in.Params.Tolerance = tolerance
	v, err := layout.Assign(in.Roles, in.Params, in.Previous)
	if err != nil {
		rt.Break("plan: with tolerance %d there is no layout: %v", tolerance, err)
	}
	m := &maker{Report: &Report{Next: v}, in: in, nodeTable: newNodeTable(&in)}
	m.nodeTable.rows(&in, v)
	f := FrontierPoint{Tolerance: tolerance, Usable: v.Usable()}
	for _, mv := range m.listMoves() {
		f.Replicas++
		f.Bytes += mv.bytes
	}
	return f
}

// losses computes the cluster without each zone and each node.
func (m *maker) losses() {
	for _, z := range m.Zones {
		if m.in.interrupted() != nil {
			return
		}
		if z.Nodes > 0 {
			m.Losses = append(m.Losses, m.without(Loss{Zone: z.Name}, func(r layout.Role) bool {
				return string(r.Zone) == z.Name
			}))
		}
	}
	var storing []layout.Role
	for _, r := range m.in.Roles {
		if r.Stores() {
			storing = append(storing, r)
		}
	}
	if len(storing) > lossesMax {
		return
	}
	slices.SortStableFunc(storing, func(a, b layout.Role) int {
		return cmp.Or(cmp.Compare(a.Zone, b.Zone), cmp.Compare(m.in.name(a.Node), m.in.name(b.Node)))
	})
	for _, lost := range storing {
		if m.in.interrupted() != nil {
			return
		}
		l := Loss{Zone: string(lost.Zone), Node: m.in.name(lost.Node)}
		m.Losses = append(m.Losses, m.without(l, func(r layout.Role) bool { return r.Node == lost.Node }))
	}
}

// without fills in the cluster without the lost roles.
func (m *maker) without(l Loss, lost func(layout.Role) bool) Loss {
	rest := slices.DeleteFunc(slices.Clone(m.in.Roles), lost)
	size, err := layout.Optimum(rest, m.in.Params)
	l.MinZones = minZones(rest, m.in.Params)
	l.Usable = product(size, uint64(m.in.Params.Partitions))
	if err == nil && size == 0 {
		err = layout.ErrCapacity
	}
	if err != nil {
		l.Refused = refusals(rest, m.in.Params, err)[0].Text
	}
	return l
}
