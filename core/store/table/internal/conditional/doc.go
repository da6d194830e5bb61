// Package conditional coordinates conditional writes: linearizable compare-and-swap operations on one row of a
// replicated table, next to plain writes that need no consensus.
//
// It is the proposer's side of a variant of CASPaxos. A [Coordinator] does three things:
//
//  1. [Coordinator.Decide] proposes a successor of a row's state, and its [Decision] stores that on a write quorum.
//  2. A [Reader] makes a quorum read reflect the writes that are decided, but that the replicas have not learned yet.
//  3. [Coordinator.Resolve] completes or rules out the pending writes of other coordinators, for listings, for copies
//     to a new replica, and for the [RecoveryJob].
//
// The acceptor's side is in package replica. Package table connects the two: it implements [Replicas], and offers the
// result as Tables.WriteIf. DESIGN.md states the invariants and the rules that maintain them.
//
// Sources: Rystsov, "CASPaxos" (2018); Lamport, "Fast Paxos" (2006); Burke, Cheng and Lloyd, "Gryff" (2020).
package conditional
