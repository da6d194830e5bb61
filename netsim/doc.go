// Package netsim models a network of zones and nodes, and computes the delay or loss of each packet between
// two nodes.
//
// It does not depend on the rest of the project. It opens no sockets, reads no clocks, starts no goroutines
// and has no random source of its own: the caller supplies the current time and a source of random 64-bit
// values, and gets back arrival times. All arithmetic is in integers, so the same calls and random values
// give the same results on every machine.
//
// The main types, from the bottom up:
//
//   - A [Topology] describes zones, nodes and paths. [ParseTopology] reads one from TOML, and [Preset] returns a
//     built-in one. A [Zone] can have the connection of a real home, with changing rates, stalls, bursts of
//     loss and cross traffic.
//   - A [Model] simulates a topology. [Model.Send] returns a packet's arrival time or reports its loss.
//     Packets queue on links and stay in order between two nodes. Faults (Cut, Isolate, Degrade and their
//     inverses) apply to the packets sent after them.
//   - A [Stream] is one direction of a TCP connection over a Model, with ordered delivery, slow start and
//     retransmission. Packet loss and cuts delay a stream but never break it.
//
// Times are durations since an origin that the caller chooses, and must never decrease. No type in this
// package is safe for concurrent use. DESIGN.md explains the scope and limits of the model.
//
// This package is part of granary's public API.
package netsim
