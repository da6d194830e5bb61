package tcp

import "syscall"

// parallelControl is a congestion control algorithm that does not pace and needs no privileges.
const parallelControl = "reno"

// disablePacing makes a connection send its whole congestion window at once. Algorithms such as BBR pace data
// over the round trip at a measured rate, and measure a low rate on a connection that rarely sends.
//
// The algorithm must be selected before the connection is established, or the kernel keeps pacing. Errors are
// ignored, since the connection is then only slower.
func disablePacing(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		_ = syscall.SetsockoptString(int(fd), syscall.IPPROTO_TCP, syscall.TCP_CONGESTION, parallelControl)
	})
}
