// Package cluster runs clusters of real granary processes for tests and benchmarks, controlling them as an
// operator would: through the binary, data directories, ports and signals.
//
// The caller supplies one directory, which receives each node's data directory and log file. Restarts append
// to the log. All listeners are on loopback, and every process is killed when the program that started it
// exits.
//
// This package is not public API, and may change at any time.
package cluster
