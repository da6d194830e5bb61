// Command availability measures the effect of a zone failure on client requests, for granary's quorum
// replication and for a leader-based replicated log. README.md describes the question, the expectation and
// the verdict.
//
//	go run ./experiments/availability
//
// The command writes data.csv deterministically; ./plots/cmd/plots draws the figures defined in figures.toml.
package main
