// Package stopwatch measures the latency of S3 requests to a simulated cluster, in virtual time.
//
// A [Client] sends signed requests, one at a time and without network delay, to the production HTTP handler
// of one machine of a [world.World]. Each request yields a [RequestTiming].
//
// This package is part of granary's public API.
package stopwatch
