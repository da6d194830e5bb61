// Package site provides the simulation in which the baseline stores run: three replicas, one in each zone of
// a simulated network. The replicas communicate over core/lib/rpc, and may crash and restart.
//
// A baseline supplies an [OpenFunc] function, which creates a [Store] from a [Node] before the node's endpoint
// starts. A [World] runs the nodes. Clients call the store in their own zone through [World.RunOnNode], so
// the measured latency consists only of communication between replicas.
//
// Disk I/O and computation take no simulated time, which favours the baselines.
package site
