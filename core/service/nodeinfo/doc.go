// Package nodeinfo describes the process that hosts a node: its version, listeners, certificates and disks. The
// host fills in these types, and the diagnosis judges them.
//
// This package is not public API, and may change at any time.
package nodeinfo
