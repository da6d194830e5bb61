// Command latency measures the latency of S3 requests to a simulated granary cluster and to stores of other
// designs. The base network has three zones with 100 ms round trips; distance, jitter and bandwidth are also
// varied. README.md describes the questions, the expectation and the verdict.
//
//	go run ./experiments/latency
//
// The command writes its data files deterministically; ./plots/cmd/plots draws the figures defined in
// figures.toml. Rows that experiments/latency/real has added to data.csv are preserved.
package main
