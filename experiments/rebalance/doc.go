// Command rebalance measures the consistency that clients observe during a layout migration. It compares four
// variants: the full protocol of core/cluster/migration; no fences; neither fences nor the lease of
// core/store/table; and new nodes that are treated as in sync immediately. README.md describes the question,
// the expectation and the verdict.
//
//	go run ./experiments/rebalance
//
// The command writes data.csv and totals.csv deterministically; ./plots/cmd/plots draws the figures defined
// in figures.toml.
package main
