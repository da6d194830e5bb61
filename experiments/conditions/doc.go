// Command conditions measures a lock that clients in three zones acquire by a conditional write of an object,
// and compares it with a lock in a replicated state machine built on go.etcd.io/raft. README.md describes the
// question, the expectation and the verdict.
//
//	go run ./experiments/conditions
//
// The command writes its data files deterministically; ./plots/cmd/plots draws the figures defined in
// figures.toml.
package main
