// Package paxos implements linearizable compare-and-swap registers for the few things that need consensus:
// bucket names and write locks, cluster-wide locks, and the next layout version. It is never on the data
// path.
//
// A register is a value stored under a key, and is changed by applying a function to its current value. Each
// change is one round of CASPaxos (Rystsov, "CASPaxos: Replicated State Machines without logs", 2018). The
// proposer sends a prepare request to the voters, which act as Paxos acceptors: each promises to reject lower
// ballots and returns its last accepted value. After a quorum responds, the proposer applies the function to
// the newest of these values and asks a quorum to accept the result. A change takes two round trips, and more
// only under contention for the same register.
//
// The contract with the caller is:
//
//  1. A value returned by Change or Read is decided: every later Read returns it or one of its successors.
//  2. If Change fails with quorum.ErrUnknown, its value may be decided already, later or never. Because an
//     interrupted attempt may have succeeded, the function must recognize its own value: include a unique
//     token in it, and return the current value unchanged if the token is present.
//  3. The function may be called several times, including with values that are never decided. It must be
//     pure.
//  4. The voters are the storage nodes, as for the global tables. A quorum is required in each live layout
//     version (see layout.Voters; quorums count zones if there are three or more). A layout migration must
//     transfer every register to a quorum of the new voters before the old ones are retired.
//  5. A voter's promises are durable before it responds. A voter that has lost its store must not vote as if
//     it had never made a promise.
//
// This package is not public API, and may change at any time.
package paxos
