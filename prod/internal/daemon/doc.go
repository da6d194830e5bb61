// Package daemon runs a production node. It connects the core to real sockets and clocks, and to the storage that
// package datadir opens, and serves its endpoints.
//
// It follows these rules:
//
//  1. Only the data directory's owner can use the admin API without a token: the directory has mode 0700 and the
//     socket has mode 0600. Over TCP, the API requires a bearer token, and either loopback or TLS.
//  2. A client that neither sends nor receives data is disconnected after the stall timeout, regardless of
//     how long its request may take in total. Connections, headers and handshakes are bounded.
//  3. Stop closes the stores only after requests and background writes have finished or its deadline has
//     passed. Meanwhile, /readyz returns 503, and the node accepts new requests only if it is restarting.
//  4. An invariant violation or a failed sync terminates the process immediately with ExitFatal. The data on
//     disk is then intact, but the state in memory cannot be trusted.
package daemon
