// Package limit provides per-client rate limits and fair semaphores. A [Semaphore] divides a node's memory
// and concurrency slots among its clients, and a [Limiter] limits their requests or bytes per second.
//
// A client has up to two names: its address and its credential. Each name is limited separately, so a client
// gains no advantage from using many access keys at one address or one access key at many addresses. Clients
// without any name are not distinguished from each other.
//
// This package is part of granary's public API.
package limit
