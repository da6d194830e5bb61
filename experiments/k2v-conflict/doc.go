// Command k2v-conflict measures how many concurrent values a K2V item accumulates under contention, both when
// clients write with the causality token of their last read and when they write without one. README.md
// describes the question, the expectation and the verdict.
//
//	go run ./experiments/k2v-conflict
//
// The command writes data.csv deterministically; ./plots/cmd/plots draws the figures defined in figures.toml.
package main
