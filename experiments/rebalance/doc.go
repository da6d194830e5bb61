// Command rebalance measures what clients see while the layout changes. It compares four variants: all steps
// of core/cluster/migration; no fences; no fences and no lease of core/store/table; and new nodes that count as
// in sync at
// once. README.md has the question, what was expected, and the verdict.
//
//	go run ./experiments/rebalance
//
// writes data.csv and totals.csv, the same bytes every time; ./plots/cmd/plots draws them as figures.toml
// says.
package main
