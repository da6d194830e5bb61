// Package plan analyzes a layout before it is applied. Its [Report] shows the usable capacity, the zones or
// nodes that limit it and the changes that would increase it, the amount of data to migrate and the estimated
// duration, and any warnings. [CheapestExpansion] finds the cheapest way to reach a capacity target.
// [SolvePlacement] solves the placement problem as a linear program, and returns the optimal share and the
// shadow price of each node.
//
// The package guarantees:
//
//  1. It is purely advisory. The table comes from layout.Assign, which the cluster runs again when the layout
//     is applied. Reports are neither stored nor sent between nodes.
//  2. Byte and partition counts are exact: they come from layout.Assign, layout.OptimalPartitionSize and
//     layout.NewCapacityBound, which use only integers. "+1 TB on X gives Y" is computed from the changed
//     cluster, not extrapolated from a marginal price.
//  3. Floating-point values (shares, prices and seconds) are for display only. Their last digits may differ
//     between machines.
//  4. Linear programs are solved with gonum's simplex method. They are scaled to values near one and limited
//     to RowsMax rows, because the solver cannot be interrupted. A program that is too large is replaced by a
//     smaller one with the same optimum or by a greedy method, and the report names the method used.
//     BuildReport compares the exact bound with the optimum of the linear program; a mismatch raises a
//     warning and has no other effect.
//  5. Every warning and refusal has a stable code, the relevant numbers and a remedy.
//
// All functions are pure and safe for concurrent use.
//
// This package is part of granary's public API.
package plan
