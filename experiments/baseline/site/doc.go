// Package site is the simulated world of the baselines: three replicas, one in each site of a simulated
// network. They talk over core/lib/rpc, and may crash and restart.
//
// A baseline provides an [Open], which makes a [Store] from a [Node] before the node's endpoint starts. A
// [World] runs the nodes. Clients reach the store of their own site through [World.On], so that latency is
// only the communication between replicas.
//
// Disks and processors take no time here, in favour of the baselines.
package site
