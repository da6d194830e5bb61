package plan

import (
	"fmt"
	"math"
	"math/big"
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// reportBuilder holds the state of a call to BuildReport.
type reportBuilder struct {
	*Report
	in        ReportInput
	bound     *layout.CapacityBound
	nodeTable *nodeTable
	moves     []replicaCopy
}

// BuildReport analyzes the layout that follows in.Previous. If no such layout is possible, the report lists the
// reasons in Refusals.
//
// Errors: inconsistent input; the error from in.Interrupt.
// Cost: about six layout computations: 70 ms for 100 nodes × 1024 partitions, 0.2 s for 1000 × 1024, and 1.4
// s for 1000 × 16384 (BenchmarkMake, on two cores of a busy machine).
func BuildReport(in ReportInput) (*Report, error) {
	measured := len(in.PartitionBytes)
	if measured > 0 && (in.Previous == nil || measured != in.Previous.Params.Partitions) {
		return nil, fmt.Errorf("plan: sizes of %d partitions do not match the live version", measured)
	}
	if in.Interrupt == nil {
		in.Interrupt = func() error { return nil }
	}
	if err := in.Interrupt(); err != nil {
		return nil, fmt.Errorf("plan: %w", err)
	}

	in.Roles = sortedRoles(in.Roles)
	m := &reportBuilder{Report: newReport(), in: in}
	if in.Previous != nil {
		m.Number = in.Previous.Number + 1
	}

	next, err := in.Next, error(nil)
	if next == nil {
		next, err = layout.Assign(in.Roles, in.Params, in.Previous)
	} else {
		in.Roles, in.Params = next.Roles, next.Params
		m.in = in
	}

	m.nodeTable = newNodeTable(&m.in)
	m.fillSettings()
	if err != nil {
		m.Refusals = refusalsFor(in.Roles, in.Params, err)
		m.fillNodesAndZones()
		return m.Report, nil
	}

	if rows := len(in.RowBytes); rows > 0 && (measured == 0 || rows != next.Params.Partitions) {
		return nil, fmt.Errorf("plan: row sizes of %d partitions do not match the other input", rows)
	}
	m.Next, m.Number = next, next.Number
	m.nodeTable.loadRows(&m.in, next)
	if m.bound, err = layout.NewCapacityBound(in.Roles, in.Params); err != nil {
		rt.Break("plan: version %d was assigned but has no bound: %v", next.Number, err)
	}

	for _, step := range []func(){m.fillUsableCapacity, m.fillNodesAndZones, m.fillWhatIf, m.fillCapacityLimit,
		m.fillMigration,
		m.fillMigrationDuration,
		m.fillToleranceTradeoffs, m.fillDispersion, m.fillCapacityAfterLosses, m.fillCodes, m.fillWarnings,
		m.fillOptimum} {
		if err := in.Interrupt(); err != nil { // the previous step may have been cut short
			return nil, fmt.Errorf("plan: %w", err)
		}
		step()
	}

	for _, w := range m.Warnings {
		m.Confirm = m.Confirm || w.Confirm
	}
	return m.Report, nil
}

// sortedRoles returns a copy of roles sorted by node ID.
func sortedRoles(roles []layout.Role) []layout.Role {
	return slices.SortedFunc(slices.Values(roles), func(a, b layout.Role) int {
		return a.Node.Compare(b.Node)
	})
}

// newReport returns an empty report for version 1, with empty slices instead of nil ones.
func newReport() *Report {
	return &Report{
		Refusals: []Notice{},
		Warnings: []Notice{},
		Number:   1,
		Limit:    CapacityLimit{Full: []string{}, Limiting: []string{}},
		WhatIf:   []WhatIf{},
		Frontier: []ToleranceTradeoff{},
		Losses:   []CapacityAfterLoss{},
		Codes:    []CodeOption{},
	}
}

// fillSettings sets Report.Settings and the current usable and stored bytes.
func (rb *reportBuilder) fillSettings() {
	p := rb.in.Params
	rb.Settings = Settings{
		Replicas:          p.Replicas,
		MinZones:          minZones(rb.in.Roles, p),
		MinRegions:        max(1, p.MinRegions),
		Partitions:        p.Partitions,
		PartitionsAdvised: advisedPartitions(rb.in.Roles),
		Tolerance:         p.Tolerance,
		Code:              p.CodeName(),
	}
	if prev := rb.in.Previous; prev != nil {
		rb.Settings.MinZonesBefore = minZones(prev.Roles, prev.Params)
		rb.Settings.MinRegionsBefore = max(1, prev.Params.MinRegions)
		rb.Settings.PartitionsBefore = prev.Params.Partitions
		rb.Usable.Before, rb.Usable.CodedBefore = prev.UsableCapacity(), prev.CodedCapacity()
	}
	for _, bytes := range slices.Concat(rb.in.PartitionBytes, rb.in.RowBytes) {
		rb.Usable.Stored += bytes
	}
}

// minZones returns the effective minimum number of zones per partition, resolving the default.
func minZones(roles []layout.Role, p layout.Params) int {
	if p.MinZones > 0 {
		return max(p.MinZones, p.MinRegions)
	}
	_, zones, _ := layout.CountDomains(roles)
	return max(min(p.Replicas, zones), p.MinRegions)
}

// advisedPartitions returns the smallest partition count that loses little capacity to rounding: a power of
// two with at least 12 partitions per storage node.
func advisedPartitions(roles []layout.Role) int {
	storing, zones, _ := layout.CountDomains(roles)
	partitions, most := 1, min(layout.PartitionsMax, layout.PairsMax/max(1, zones))
	for partitions < 12*storing && 2*partitions <= most {
		partitions *= 2
	}
	return partitions
}

// optimalUsable returns the largest usable capacity of any table for these roles, or 0 if no table exists.
func optimalUsable(roles []layout.Role, p layout.Params) uint64 {
	size, err := layout.OptimalPartitionSize(roles, p)
	if err != nil {
		return 0
	}
	return layout.SaturatingMul(size, uint64(p.Partitions))
}

func (rb *reportBuilder) fillUsableCapacity() {
	u, p := &rb.Usable, rb.in.Params
	u.After, u.CodedAfter = rb.Next.UsableCapacity(), rb.Next.CodedCapacity()
	u.PartitionSize = rb.Next.Size
	u.Optimum = optimalUsable(rb.in.Roles, p)
	u.Bound = floorUint64(rb.bound.Usable)
	u.Rounding = 1 - ratio(float64(u.Optimum), float64(u.Bound))
	p.Partitions = rb.Settings.PartitionsAdvised
	u.Advised = optimalUsable(rb.in.Roles, p)
}

// floorUint64 rounds r down, saturating at the maximum uint64.
func floorUint64(r *big.Rat) uint64 {
	n := new(big.Int).Quo(r.Num(), r.Denom())
	if !n.IsUint64() {
		return math.MaxUint64
	}
	return n.Uint64()
}
