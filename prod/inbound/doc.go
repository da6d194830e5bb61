// Package inbound admits connections to a listener, and finds the clients behind proxies.
//
// A listener has a number of [Places]. An address gets one more while it holds less than three times as many
// as are free (dynamic thresholds: Choudhury and Hahne, 1998). So a single address fills three quarters, and
// there is always a place for the next address. Beyond that, a new connection evicts an idle one: of the
// address with the most connections, the one that has been idle longest. If there is none, the new connection
// is closed at once.
//
// A connection is idle until the whole header of its first request has come, and between requests. An address
// is one of IPv4, or a /64 network of IPv6. All clients of a Unix socket are one address.
//
// [Serve] runs an HTTP server at such a listener.
//
// [Proxies] are believed when they say whom a request is from, by headers or by the PROXY protocol.
package inbound
