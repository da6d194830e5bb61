// Command consistency measures the guarantees and costs of the three consistency levels. One read starts
// while a write is in progress, and a second read in another zone follows it. README.md describes the
// question, the expectation and the verdict.
//
//	go run ./experiments/consistency
//
// The command writes data.csv deterministically; ./plots/cmd/plots draws the figures defined in figures.toml.
package main
