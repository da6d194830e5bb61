// Package rpc implements remote procedure calls between nodes, with multiplexed streams, flow control,
// deadlines and cancellation, over any [Transport].
//
// An [Endpoint] manages all connections of a node. A [Method] is a typed procedure: [Handle] registers its
// handler on one node, and [Method.Call] invokes it from another. Both the request and the response message
// may be followed by a body of any length ([Method.CallBody]). Each call has its own stream with its own
// flow-control credit, so calls do not block each other, and a slow reader neither delays other calls nor
// buffers more than its window.
//
// The contract with the caller:
//
//  1. A call returns when its response arrives, its context is done, or its connection fails. A connection to
//     a silent peer fails within Config.SilenceMax, or up to five times that on a slow path.
//  2. An error indicates whether the peer may have executed the call: ErrUnsent means that it certainly did
//     not, ErrUnknown that it may have. See [Error].
//  3. A handler's context is done at the caller's deadline, when the caller cancels, or when the connection
//     fails. Deadlines are sent as remaining time, so no remote clock is trusted. A handler may return
//     ErrUnanswered to end a call whose response the caller does not need; see CallParallel.
//  4. A call to the local node runs the handler directly in the caller's task, without encoding, so request
//     and response are shared. Neither side may modify a message after passing it on. Config.EncodeSelf,
//     which the simulator sets in some runs, passes copies instead. A local call returns only when its
//     handler does, and the handler may wait for a commit after the context is done.
//  5. Every message carries the sender's clock timestamp and layout version. The timestamp is merged into the
//     receiver's clock before the message is processed.
//  6. [Config] limits all memory use. At a limit, senders wait and receivers respond with ErrOverloaded.
//  7. Bulk calls between zones are paced so that they do not fill the queue of this node's uplink, and are
//     subject to the configured bandwidth limits. See [Priority] and [Endpoint.Uplink].
//
// # Connections
//
// A node sends requests only over connections that it dialled itself: per peer, one of class Meta and up to
// Config.BulkConnsMax of class Bulk. A response uses the connection of its request. Two nodes that call each
// other therefore have two Meta connections, and simultaneous dials need no tie-break. A transport may
// satisfy a dial with a reversed or relayed connection (see [Path]), which the endpoint uses like any other.
//
// # Wire format
//
// A connection carries a sequence of frames. All integers are big endian:
//
//	 0      1      2                 5                       9
//	+------+------+-----------------+-----------------------+--------------------+
//	| type | flags| length (24 bit) | stream (32 bit)       | payload ...        |
//	+------+------+-----------------+-----------------------+--------------------+
//
// length is the size of the payload, at most 65,536 bytes. The transport (TLS) ensures integrity. The
// dialling side numbers streams upwards from 1; stream 0 is the connection itself. The flags are 1, end (the
// last frame in this direction of the stream), 2, body (a body follows the message), and 4, background (a
// request with that [Priority]). Flag 8, repeat, marks a ping
// or pong that omits its piggyback bytes because they equal those of the sender's previous frame of that type.
//
//	type  name      stream  payload
//	1     hello     0       "granary" (7) | lowest (2) | highest (2) | feature (4) | window (4)
//	                        | envelope (16) [ | flags: 1 parallel, 2 attachment (1) [ | n (2) | attachment (n) ] ]
//	2     request   n       n (1) | method (n) | timeout in µs, 0 for none (8)
//	                        | envelope (16) | size (4) | bytes
//	3     response  n       status (1) | envelope (16) | size (4) | bytes
//	4     data      n       bytes
//	5     credit    n       additional bytes that may be sent (4)
//	6     reset     n       n (1) | code (n) | text
//	7     ping      0       token (8) | envelope (16) [ | piggyback (1 to 256) ]
//	8     pong      0       token of the ping (8) | envelope (16) [ | piggyback (1 to 256) ]
//	9     probe     0       send time in ns (8) | sender's uplink rate in bytes/s, 0 for unknown (8)
//	10    report    0       time of the probe (8) | arrival time in ns (8) | queueing delay in ns (8)
//	                        | total bytes received from the peer on Bulk connections (8)
//	11    callback  0       none (see [Endpoint.RequestCallback])
//
// An envelope is: timestamp (8) | feature level in use (2) | layout version (6). The feature field of a hello is
// the highest level that the sender supports.
//
// Each side first sends a hello, and sends no other frame until it has read the peer's hello. Both then use
// the highest version that both support. A longer hello is legal, so that later versions can append fields.
// window is the initial credit per stream: the number of data bytes that the sender of the hello accepts
// before it grants more.
//
// size is the length of the whole message. Any part that does not fit into the first frame is carried by the
// stream's first data frames, followed by the body. Only data frames consume credit. A response ends the
// request direction, so the caller stops sending. A reset from the caller cancels the call; a reset from the
// callee aborts a body that cannot be completed. Piggyback bytes belong to the upper layers; see [Hooks]. The
// status is 0 ok, 1 error, 2 overloaded, 3 unknown method or 4 refused. For any status but ok, the message
// has the format of a reset payload.
//
// This package is part of granary's public API.
package rpc
