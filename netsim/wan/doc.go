// Package wan routes the packets of real processes through a netsim topology, in real time. It requires
// Linux, root and /dev/net/tun, but no netem or host configuration. Only zones behind NAT need an external
// tool, nft.
//
// [StartNetwork] creates a network. Each node gets its own network namespace, with a loopback interface and a TUN
// device that has the node's address. A single router thread reads the packets that the nodes send, asks a
// [netsim.Model] for their arrival times, and writes each packet to the destination's device at that time,
// unless it is lost. Delay, jitter, loss, bandwidth and faults therefore come from the same code as in the
// simulator; only the random numbers differ.
//
// The command netsim/cmd/wan runs a network in a separate process. [ServeControl] exposes a control socket, and a
// [Client] from [Connect] uses it to run programs in a namespace, cut paths or read counters.
//
// No state outlives the process that called StartNetwork, even if it is killed: the namespaces and devices
// have no names in any file system, and the control socket is abstract. A namespace in which processes still
// run survives without connectivity.
//
// DESIGN.md describes the timing guarantees and how they are measured.
//
// This package is part of granary's public API.
package wan
