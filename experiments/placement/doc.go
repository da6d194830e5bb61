// Command placement compares replica placement algorithms: consistent hashing, two zone-aware adaptations of
// it, rendezvous hashing, CRUSH-style straws, and the table computed by core/layout. README.md describes the
// questions, the expectation and the verdict.
//
//	go run ./experiments/placement
//
// The command writes events.csv, frontier.csv, partitions.csv and drift.csv deterministically;
// ./plots/cmd/plots draws the figures defined in figures.toml.
//
// Each algorithm has its own file. A key always has three replicas, which should be in three zones, and every
// cluster has at least three zones. The algorithms compare only integers; floats are used only for reporting.
package main
