// Package inbound limits the connections of a listener and identifies clients behind reverse proxies.
//
// A [ConnLimiter] has a fixed number of slots. An address may acquire another slot while it holds fewer than
// three times the number of free slots (dynamic thresholds: Choudhury and Hahne, 1998). A single address can
// therefore fill at most three quarters of the slots, which leaves capacity for the next address. Above the
// threshold, a new connection evicts the longest-idle connection of the address with the most connections. If
// no connection can be evicted, the new one is closed immediately.
//
// A connection is idle until the header of its first request is complete, and between requests. An address is
// an IPv4 address or an IPv6 /64 network. All clients of a Unix socket count as one address.
//
// The kernel's buffers for a connection are kept small while either side is slow, so that backpressure reaches
// the other side.
//
// [RunHTTPServer] runs an HTTP server on a limited [Listener]. [Drain] finds a moment at which such servers can be
// stopped without failing a request.
//
// [TrustedProxies] are trusted to report the client's address, in forwarding headers or with the PROXY protocol.
package inbound
