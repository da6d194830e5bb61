// Package fault injects faults into simulated clusters. A fault plan is a list of events that can be
// generated from a seed, printed, parsed, shrunk and executed against the machines of package machine.
// It is part of the testbed's API.
//
// Each event is one line of the form
//
//	AFTER KIND ON[>TO] [AMOUNT] for HOW-LONG
//
// for example "1.5s latency a>b 200ms for 4s". A permanent fault is written "for good" and lasts until
// [Injector.HealAll]. [Kinds] lists the fault kinds and the meaning of their amounts, and [OperatorSteps]
// lists the commands of operators, which are written in the same way.
//
// Most kinds apply to any system. An [Extension] implements the others, and limits data loss to what its
// system claims to survive; package world has the extension for granary.
//
// # Plan generation
//
// Each plan first draws a subset of the fault kinds and their frequency, because omitting some kinds finds
// more bugs than enabling all at medium strength (swarm testing). It also draws the victims: all nodes of one
// zone if there are at least three zones, otherwise a single node. Destructive and permanent faults affect
// only victims, so the other replicas stay intact and the store must uphold all its guarantees. Plans for
// disks that do not sync contain no power cuts.
//
// This package is part of granary's public API.
package fault
