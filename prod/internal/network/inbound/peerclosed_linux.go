package inbound

import (
	"net"

	"golang.org/x/sys/unix"
)

// hasPeerClosed reports whether the peer has closed or reset a connection, even if its data is still unread. It
// returns false if that cannot be determined.
func hasPeerClosed(conn net.Conn) (isClosed bool) {
	withDescriptor(conn, func(fd uintptr) {
		polled := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
		_, err := unix.Poll(polled, 0)
		isClosed = err == nil && polled[0].Revents&(unix.POLLRDHUP|unix.POLLHUP) != 0
	})
	return isClosed
}
