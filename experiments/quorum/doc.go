// Command quorum measures how the number of stale reads depends on the quorum sizes and on network jitter.
// README.md describes the question, the expectation and the verdict.
//
//	go run ./experiments/quorum
//
// The command writes data.csv deterministically; ./plots/cmd/plots draws the figures defined in figures.toml.
package main
