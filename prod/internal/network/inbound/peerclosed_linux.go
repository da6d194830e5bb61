package inbound

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// hasPeerClosed reports whether the peer has closed or reset a connection, even if its data is still unread. It
// returns false if that cannot be determined.
func hasPeerClosed(conn net.Conn) bool {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return false
	}

	polled := []unix.PollFd{{Events: unix.POLLRDHUP}}
	controlErr := raw.Control(func(fd uintptr) {
		polled[0].Fd = int32(fd)
		_, err = unix.Poll(polled, 0)
	})
	return controlErr == nil && err == nil && polled[0].Revents&(unix.POLLRDHUP|unix.POLLHUP) != 0
}
