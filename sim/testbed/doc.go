// Package testbed runs a replicated key-value store of your own in granary's deterministic simulator. It injects
// faults, checks the clients' history, and reduces a failure to a few lines and a space-time diagram.
// docs/research.md is a tutorial. The package is an API for other modules, and does not import granary's node.
//
// A store implements [Store], and is created on each simulated machine by an [OpenFunc]. Its [Node] provides a
// clock, tasks and randomness (core/rt), calls to the other nodes (core/lib/rpc) and durable storage
// (core/lib/kv). There are three ways to run it:
//
//   - A [Campaign] draws a [Plan] of requests and faults from each seed, runs it and checks the result.
//   - An [Enumeration] runs every order of a few requests and faults, or one fault at every message.
//   - A [Cluster] lets a test or a measurement script the requests and the faults itself.
//
// # Determinism
//
// A seed reproduces its run only if the store uses nothing but its Node: no goroutines, channels, sync locks,
// time.Now, global randomness or map iteration order. Searches make several runs in parallel, so a store must
// have no mutable global variables either. Tasks run one at a time, but another task may run whenever a task
// blocks or calls Env.Now, Env.Wall, Env.Rand or Unlock.
//
// The command sim/tools/detlint finds most violations of these rules. A campaign runs each failing plan twice, and
// reports [ErrNotDeterministic] if the runs differ. If a task of a store waits for ten real seconds outside its Node,
// as for a sync.Mutex, the program panics with the stack of that task.
//
// # Limits
//
// The membership is the fixed set of nodes in the topology. Nodes dial each other directly, so a node behind NAT
// cannot be called from another zone. Requests reach a node without network delay, and computation takes no
// virtual time. The workload has reads, writes and deletions of single keys; for other operations, use a Cluster
// with packages fault and explore.
//
// This package is part of granary's public API.
package testbed
