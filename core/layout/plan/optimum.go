package plan

import (
	"fmt"
	"math"
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// optimumTolerance is the relative difference up to which two computations of the optimum count as equal.
const optimumTolerance = 1e-9

// The values of PlacementOptimum.Program.
const (
	programClasses = "classes"
	programCuts    = "cuts"
)

// PlacementOptimum is the solution of the placement linear program, in which data is infinitely divisible.
type PlacementOptimum struct {
	// Usable is the largest usable capacity in bytes, not counting replication. No partition table holds more.
	Usable float64
	// Nodes has one entry per storage node, sorted by ID.
	Nodes []NodeOptimum
	// Program names the formulation that was solved: "classes", with one variable per group of equally sized
	// nodes in a zone, or the equivalent "cuts" if that would need more than RowsMax rows.
	Program string
}

// NodeOptimum is one node's part of a PlacementOptimum.
type NodeOptimum struct {
	Node rt.NodeID
	// Share is the fraction of the data of which the node stores a replica, from 0 to 1. The shares add up to
	// the number of replicas. If several sets of shares are optimal, this is the one that fills the nodes most
	// evenly, counting no more of a node's capacity than Usable.
	Share float64
	// ShadowPrice is the dual variable of the node's capacity, in usable bytes per byte. The capacities
	// multiplied by their prices add up to Usable.
	//
	// If the dual has a single solution, the price is the derivative of Usable with respect to the capacity.
	// If it has many, as when equal zones limit the cluster together, the price is only a bound: an added byte
	// gains at most this much, and a removed byte loses at least this much. The MarginalGain and MarginalLoss
	// of layout.CapacityBound are the exact ends of that range.
	ShadowPrice float64
}

// SolvePlacement maximizes the usable capacity of a cluster with a linear program, and solves the dual
// program for the shadow prices. Both are solved by gonum's simplex method, and their optima must agree.
// Params.Partitions and Params.Tolerance do not affect the result. layout.Assign computes the partition table
// that comes closest to the optimum.
//
// Determinism: results are accurate to about nine digits, and the remaining digits may differ between
// machines, as may the choice among several solutions of the dual.
// Errors: as for layout.NewCapacityBound; a numerical failure of the solver.
// Cost: two programs of at most RowsMax rows, whatever the size of the cluster.
// Source: ../DESIGN.md, "The linear program".
func SolvePlacement(roles []layout.Role, params layout.Params) (*PlacementOptimum, error) {
	bound, err := layout.NewCapacityBound(roles, params)
	if err != nil {
		return nil, err
	}
	unit, _ := bound.Usable.Float64()
	return solvePlacement(roles, params, unit, RowsMax)
}

// solvePlacement implements SolvePlacement for a valid cluster. The solver counts in multiples of unit bytes,
// which should be near the optimum. The cut program is used if the class program exceeds rowsMax rows.
func solvePlacement(roles []layout.Role, p layout.Params, unit float64, rowsMax int) (*PlacementOptimum, error) {
	all := groupNodeClasses(roles, unit)
	levels := levelsOf(all, roles, p)
	o, newProgram := &PlacementOptimum{Program: programClasses}, newClassLP
	if classLPRows(all, levels) > rowsMax {
		o.Program, newProgram = programCuts, newCutLP
	}

	program := newProgram(all, p.Replicas, levels)
	_, x, err := program.solve()
	if err != nil {
		return nil, err
	}

	usable := x[usableColumn]
	dual, prices, err := program.shadowPrices(all)
	if err != nil {
		return nil, err
	}
	if !(math.Abs(dual/usable-1) <= optimumTolerance) {
		return nil, fmt.Errorf("plan: the placement program has the optimum %g, but its dual has %g", usable, dual)
	}

	o.Usable = usable * unit
	for i, share := range evenShares(all, levels, p.Replicas, usable) {
		for _, r := range all[i].nodes {
			o.Nodes = append(o.Nodes, NodeOptimum{Node: r.Node, Share: share, ShadowPrice: prices[i]})
		}
	}
	slices.SortFunc(o.Nodes, func(a, b NodeOptimum) int { return a.Node.Compare(b.Node) })
	return o, nil
}

// fillOptimum adds the solution of the linear program to the report, and warns if it disagrees with the exact
// bound.
func (rb *reportBuilder) fillOptimum() {
	exact, _ := rb.bound.Usable.Float64()
	o, err := solvePlacement(rb.in.Roles, rb.in.Params, exact, RowsMax)
	if err != nil {
		rb.LP.Error = err.Error()
		return
	}

	rb.LP = LPSummary{Usable: o.Usable, Reached: min(1, float64(rb.Usable.After)/o.Usable), Program: o.Program}
	byID := map[string]NodeOptimum{}
	for _, n := range o.Nodes {
		byID[n.Node.String()] = n
	}

	for i := range rb.Nodes {
		n := &rb.Nodes[i]
		n.Share, n.ShadowPrice = byID[n.ID].Share, byID[n.ID].ShadowPrice
	}

	if math.Abs(o.Usable/exact-1) > optimumTolerance {
		rb.addWarning(BoundMismatch, "report this bug and include this plan; the layout is not affected",
			"the bound is %.0f bytes, but the linear program finds %.0f", exact, o.Usable)
	}
}
