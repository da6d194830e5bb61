// Package quorum sends a request to the replicas of a partition, collects their responses and decides when a
// quorum is reached.
//
// A [Round] is one such broadcast. [Round.Gather] yields responses until a [Tally] reaches a verdict. A read
// then cancels its remaining calls, while a write lets them finish in the background, within limits.
//
// A write is voted if it has a timestamp, and each replica reports whether that timestamp is the newest for
// the key. W and R are the sizes of the write and read quorums among N replicas. During a layout migration a
// partition has two live replica sets, of which the read set serves reads.
//
// A voted write is acknowledged when W replicas of the read set report that it is the newest for its key, and
// W replicas of every other live set have stored it (see [Tally] for the full rule). Because any two write
// quorums intersect, an acknowledged write has a higher timestamp than every write acknowledged before it
// began, regardless of clock errors. A replica that already has a newer write still stores the row. A write
// is retried with a higher timestamp only before it is acknowledged, and only when W such responses have
// become impossible.
//
// Source: Dynamo (quorums with R + W > N) and the ABD register of Attiya, Bar-Noy and Dolev.
//
// This package is part of granary's public API.
package quorum
