package inbound

import (
	"net"
	"syscall"
)

const (
	// unsentMax limits the unsent response data that the kernel buffers per connection, in bytes. With the
	// default of up to 4 MB, thousands of slow clients would exhaust the kernel's TCP memory, and it would
	// drop packets on all connections.
	unsentMax = 128 << 10
	// optionUnsent is TCP_NOTSENT_LOWAT, which package syscall lacks.
	optionUnsent = 25
)

// limitUnsentBytes applies unsentMax to a TCP connection. It is set per connection because connections of a
// Multipath TCP listener do not inherit it. Errors are ignored, which leaves the kernel's default.
func limitUnsentBytes(c net.Conn) {
	if _, isTCP := c.(*net.TCPConn); isTCP {
		withDescriptor(c, func(fd uintptr) {
			_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, optionUnsent, unsentMax)
		})
	}
}
