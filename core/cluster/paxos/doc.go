// Package paxos holds compare-and-swap registers for the few things that need agreement: names and write
// locks of buckets, cluster-wide locks, and the next layout. It is never on the data path.
//
// A register is the value of a key. A function changes it from its present value to the next one. Changes
// through any nodes are linearizable. Each change is one decree of Paxos without a log: Rystsov, "CASPaxos:
// Replicated State Machines without logs" (2018). The proposer asks a quorum of the voters to prepare: they
// promise to accept no older ballot, and return the value that they accepted last. It applies the function to
// the newest of these values, and asks a quorum to accept the result. That takes two rounds, and more only
// while others change the same register.
//
// The contract with the caller:
//
//  1. A value that Change or Read returned is decided: every later Read returns it or a successor of it.
//  2. When Change fails with quorum.ErrUnknown, its value may be decided now, later, or never. An
//     interrupted attempt may have succeeded, so the function must recognise its own value: put something
//     unique into it, and return the present value unchanged if it is there.
//  3. The function may be called several times, and with values that are never decided. It must be pure.
//  4. The voters are those of the global tables: the storage nodes. A quorum is needed in each live layout
//     version (layout.Voters: by zones if there are three or more). A migration must bring each register to
//     a quorum of the new voters before the old ones are retired.
//  5. A voter's promises are durable before it answers. A voter that lost its store must not vote as if it
//     had never promised.
package paxos
