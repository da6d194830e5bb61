//go:build !linux || race

package socket

import "net"

// WithRawSyscalls returns c unchanged. The race detector needs to observe system calls, and only Linux has
// stable system
// call numbers.
func WithRawSyscalls(c net.Conn) net.Conn { return c }
