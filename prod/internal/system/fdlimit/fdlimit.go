// Package fdlimit divides the file descriptors of the process between its connections and its storage.
package fdlimit

import (
	"errors"
	"math"
	"syscall"
)

const (
	// nodeReserve covers the metadata store, the peers and outbound requests, and diskReserve the concurrent operations
	// of one block disk.
	nodeReserve, diskReserve = 2048, 512
	// perConnection counts the socket of a connection and its spool file.
	perConnection = 2
)

// Current returns the number of files that the process may open. The Go runtime has raised it to the hard limit.
func Current() int {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return math.MaxInt32
	}
	return int(min(limit.Cur, math.MaxInt32))
}

// Connections returns how many inbound connections fit into a limit, on a node with the given number of block disks.
func Connections(limit, disks int) int {
	return (limit - min(nodeReserve+disks*diskReserve, limit*2/3)) / perConnection
}

// Needed returns a limit that suffices for the given numbers of connections and block disks.
func Needed(connections, disks int) int {
	return connections*perConnection + nodeReserve + disks*diskReserve
}

// IsExhausted reports whether err is due to a lack of file descriptors, which says nothing about the file or its disk.
func IsExhausted(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}
