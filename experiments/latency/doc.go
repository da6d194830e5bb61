// Command latency measures the latency of S3 requests to a simulated granary cluster and to stores of other
// designs. By default it repeats the benchmark of the talk, on three zones with 100 ms round trips:
//
//	make latency
//	make latency RTT=300ms REPLICAS=5
//
// With -all, it also varies the object size, distance, jitter and bandwidth, and preserves the rows that
// experiments/latency/real has added to data.csv. README.md describes the questions and the verdict.
//
// The command writes its data deterministically, together with a figures.toml for ./plots/cmd/plots.
package main
