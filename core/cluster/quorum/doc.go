// Package quorum sends a call to the replicas of a partition, gathers their answers, and decides when there
// are enough.
//
// A [Round] is one such broadcast. [Round.Gather] takes answers until a [Tally] says that there are enough. A
// read then cancels the other calls. Those of a write finish in the background, within limits.
//
// A write is acknowledged when W replicas of the read set answered that it is the newest for its key. W
// replicas of each other live set must have stored it ([Tally] has the rule in full). Two write quorums have
// a replica in common. So an acknowledged write is newer than every write that was acknowledged before it
// began, whatever the clocks said. A replica that knows a newer write stores the row too. A write is retried
// with a higher timestamp only before it is acknowledged, and only when W such answers have become
// impossible.
//
// Source: Dynamo (quorums with R + W > N), and the register of Attiya, Bar-Noy and Dolev (ABD).
package quorum
