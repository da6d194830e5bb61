// Package s3test runs a simulated S3 cluster inside an application's tests, and injects faults into it.
//
// The nodes run granary's production code, including K2V, garbage collection and lifecycle rules, on a simulated
// network and on disks in memory. An unmodified SDK reaches them through [Cluster.Transport] or at [Cluster.URL].
// [Sweep] disturbs each request of a program in turn, [Run] repeats a test under the random faults of many seeds, and
// [New] starts a single cluster. docs/tutorial/test-under-faults.md is a tutorial, and sim/cmd/s3test is a command for
// programs in other languages.
//
// # Time
//
// A cluster follows [time.Now]. In a [testing/synctest] bubble, it therefore shares virtual time with the application:
// requests overlap, and timeouts, retries and sleeps take no real time. Outside a bubble, it runs in real time.
//
// A bubble's clock stands still while one of its goroutines waits for a [sync.Mutex], a real socket or another process.
// An application that holds a contended mutex during a request, or uses a real database, must be tested outside.
//
// If more than ten minutes pass without a request, the nodes are paused for most of that period. They wake up to six
// times, including at its end, to expire objects and collect garbage. If one lifecycle action
// starts the countdown of another, send a request in between. Shorter periods are simulated in full.
//
// # Replay
//
// With the same version of granary and the same options, the same requests at the same virtual times get the same
// responses. A test in a bubble therefore replays exactly if its own randomness is seeded, and its goroutines do not
// race within one instant. Go's scheduler is not controlled. Nothing is promised in real time.
//
// # Limits
//
// The bodies of requests and responses are buffered in memory, so a node sees an upload only when it is complete. A
// request that the client cancels after that still runs to its end. There is no TLS, and no admin API.
//
// This package is part of granary's public API.
package s3test
