package plan

import (
	"cmp"
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// Limits on the variants that a report evaluates.
const (
	// frontierMax is the largest table, in replicas, for which other tolerances are evaluated.
	frontierMax = 200_000
	// lossesMax is the largest number of nodes for which single-node losses are evaluated.
	lossesMax = 200
)

// frontierTolerances are the tolerances shown in Report.Frontier, in ten-thousandths.
var frontierTolerances = []int{0, 50, 100, 200, 500}

// fillToleranceTradeoffs recomputes the layout with other tolerances, and records in Report.Frontier how much
// data each would move and how much capacity it would leave usable.
func (rb *reportBuilder) fillToleranceTradeoffs() {
	if rb.in.Previous == nil || rb.in.Next != nil || len(rb.Next.Table) > frontierMax {
		return
	}
	chosen := rb.in.Params.Tolerance
	all := append(slices.Clip(frontierTolerances), chosen)
	slices.Sort(all)
	for _, tolerance := range slices.Compact(all) {
		if rb.in.Interrupt() != nil {
			return
		}
		f := ToleranceTradeoff{
			Tolerance: tolerance,
			Replicas:  rb.Migration.Replicas,
			Bytes:     rb.Migration.Bytes,
			Usable:    rb.Usable.After,
			Chosen:    true,
		}
		if tolerance != chosen {
			f = evaluateTolerance(rb.in, tolerance)
		}
		rb.Frontier = append(rb.Frontier, f)
	}
}

// evaluateTolerance computes the layout with the given tolerance. The input must be known to have a layout.
func evaluateTolerance(in ReportInput, tolerance int) ToleranceTradeoff {
	in.Params.Tolerance = tolerance
	v, err := layout.Assign(in.Roles, in.Params, in.Previous)
	if err != nil {
		rt.Break("plan: with tolerance %d there is no layout: %v", tolerance, err)
	}
	m := &reportBuilder{Report: &Report{Next: v}, in: in, nodeTable: newNodeTable(&in)}
	m.nodeTable.loadRows(&in, v)
	f := ToleranceTradeoff{Tolerance: tolerance, Usable: v.UsableCapacity()}
	for _, mv := range m.listMoves() {
		f.Replicas++
		f.Bytes += mv.bytes
	}
	return f
}

// fillCapacityAfterLosses evaluates the cluster without each single zone and node, and sets Report.Losses.
func (rb *reportBuilder) fillCapacityAfterLosses() {
	for _, z := range rb.Zones {
		if rb.in.Interrupt() != nil {
			return
		}
		if z.Nodes > 0 {
			rb.Losses = append(rb.Losses, rb.evaluateLoss(CapacityAfterLoss{Zone: z.Name}, func(r layout.Role) bool {
				return string(r.Zone) == z.Name
			}))
		}
	}

	storing := slices.DeleteFunc(slices.Clone(rb.in.Roles), func(r layout.Role) bool { return !r.IsStorageNode() })
	if len(storing) > lossesMax {
		return
	}
	slices.SortStableFunc(storing, func(a, b layout.Role) int {
		return cmp.Or(cmp.Compare(a.Zone, b.Zone), cmp.Compare(rb.in.nodeName(a.Node), rb.in.nodeName(b.Node)))
	})

	for _, lost := range storing {
		if rb.in.Interrupt() != nil {
			return
		}
		l := CapacityAfterLoss{Zone: string(lost.Zone), Node: rb.in.nodeName(lost.Node)}
		rb.Losses = append(rb.Losses, rb.evaluateLoss(l, func(r layout.Role) bool { return r.Node == lost.Node }))
	}
}

// evaluateLoss completes l with the layout that is possible without the lost roles.
func (rb *reportBuilder) evaluateLoss(l CapacityAfterLoss, lost func(layout.Role) bool) CapacityAfterLoss {
	rest := slices.DeleteFunc(slices.Clone(rb.in.Roles), lost)
	size, err := layout.OptimalPartitionSize(rest, rb.in.Params)
	l.MinZones = minZones(rest, rb.in.Params)
	l.Usable = layout.SaturatingMul(size, uint64(rb.in.Params.Partitions))
	if err == nil && size == 0 {
		err = layout.ErrCapacity
	}
	if err != nil {
		l.Refused = refusalsFor(rest, rb.in.Params, err)[0].Text
	}
	return l
}
