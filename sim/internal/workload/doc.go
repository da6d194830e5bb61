// Package workload generates and runs S3 client workloads in the simulator. It draws a plan from a seed,
// executes it through package wire and records the history for sim/check.
//
// A [Plan] has one line per operation. Lines are independent of each other, so a failing plan can be shrunk.
// Object contents are self-verifying: their bytes are derived from the operation's ID, which is also stored
// in the object's metadata, and are generated and compared on the fly.
//
// The response to a write determines its recorded outcome:
//
//	2xx                                  acknowledged
//	request not sent completely          failed: the store cannot have applied it
//	4xx, 503 other than OutcomeUnknown   failed, as reported by the store
//	any other response, or none          unknown
//
// Clients try another node if the connection is refused. They never retry a request, because a retry would be
// a new write.
package workload
