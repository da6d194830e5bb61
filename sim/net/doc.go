// Package net implements [rpc.Transport] on top of a [netsim.Model], carrying byte streams between simulated
// nodes in virtual time.
//
// A [Net] connects all nodes of one simulated cluster. Faults are injected through its Model with Cut,
// Isolate, Degrade and their inverses. The guarantees are:
//
//  1. Opening a connection costs one round trip for TCP and one for TLS (Options.TLSRounds), after which each
//     end has authenticated the other's key. The dialer may send immediately; Accept returns the connection
//     half a round trip later.
//  2. Bytes arrive in order, intact and at most once. Packet loss and partitions delay them (see
//     netsim.Stream) but never break a connection, so the layer above must detect unresponsive peers.
//  3. A crashed node (one whose Env was killed) sends no further packets, although packets in flight still
//     arrive. Packets to the node are dropped until a new incarnation calls NewTransport; from then on,
//     packets of old connections are answered with a reset.
//  4. After Close, the remote end reads all data written so far, then io.EOF. Sending data to a closed end
//     causes a reset.
//  5. A node in a zone behind NAT answers no dial from another zone. A connection that it dialed breaks when
//     its mapping is lost: after an idle time ([Net.SetNATTimeout]) or a [Net.ChangePublicAddress]. Neither end
//     is notified. The inside end gets a reset when it next sends; the outside end only sees silence.
//
// Every open, send, delivery, close and reset is added to the trace hash and passed to Options.Observe.
//
// A Net may only be used by the tasks and timers of the scheduler it was created with.
//
// This package is part of granary's public API.
package net
