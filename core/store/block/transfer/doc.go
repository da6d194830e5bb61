// Package transfer moves blocks between nodes, and buffers them for clients. It contains everything that affects
// only speed: stripes, windows, hedged requests, forwarding and spooling. It never decides whether a write is durable.
//
// [Sender.Send] sends one block along a [Route], and returns a [Fanout] from which the caller takes replies until it
// is satisfied. [Fetcher.Read] fetches one block, from a copy or from fragments, and verifies it. Both rely on
// [Links] to apply the estimates of links. The [Forwarder] passes blocks on for coordinators with slow uplinks, and
// [ClientBuffers] keeps slow clients from exhausting the memory.
//
// The package has no durable state. ../DESIGN.md describes the protocols.
//
// This package is not public API, and may change at any time.
package transfer
