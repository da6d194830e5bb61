// Package wire carries HTTP requests between a client task and a server node's handler, in virtual time.
//
// It replaces net/http and TCP but enforces their rules, so a handler that works here relies only on behavior
// that production guarantees:
//
//  1. The handler runs in a task of the server's Env. If the node is killed, the handler stops immediately
//     and the client's connection is reset. With Link.Silent the client instead waits until its deadline.
//  2. The request body arrives at the link's bandwidth, and Read blocks for it. Likewise, Write blocks while
//     more than Link.Window bytes of the response are in flight.
//  3. r.Context is cancelled when ServeHTTP returns, when a Write fails and when the client disconnects. As
//     in net/http, a disconnect is detected only after the body has been read to its end.
//  4. Expect: 100-continue holds the body back until the handler reads it. A handler that responds first
//     never receives the body.
//  5. If the response starts before the body has been read, up to 256 KiB of the remainder are discarded
//     first; a longer remainder closes the connection after the response. In both cases the body can no
//     longer be read.
//  6. Content-Length is enforced: Write rejects excess bytes, and a short response resets the connection.
//  7. Handler bugs cause a panic: using the writer or the body after ServeHTTP has returned, a second
//     WriteHeader, an invalid status, a negative or malformed Content-Length, or concurrent Writes.
//  8. A panic with http.ErrAbortHandler breaks the connection. Any other panic propagates and fails the run.
//
// Not modelled: keep-alive (each request has its own connection, without a handshake), pipelining, HTTP/2,
// Hijack, full duplex, packet loss between client and server, and headers that net/http adds (Date, sniffed
// content types).
//
// A Client may be used by any number of tasks of its Env.
//
// This package is not public API, and may change at any time.
package wire
