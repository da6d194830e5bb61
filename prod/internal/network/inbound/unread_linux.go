package inbound

import (
	"net"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// unreadMax is the limited size of a receive buffer, in bytes. It is the default of net.core.rmem_max, and
	// the kernel doubles it to allow for its own overhead.
	unreadMax = 208 << 10
	// nearRTT is the round-trip time up to which unreadMax still allows about 1 Gbit/s.
	nearRTT = 2 * time.Millisecond
)

// limitUnreadBytes limits the receive buffer of a TCP connection to unreadMax, or lets it grow again. It
// reports false, and sets no limit, if the client is distant or the limit could not be lifted later.
func limitUnreadBytes(c net.Conn, on bool) (ok bool) {
	if _, isTCP := c.(*net.TCPConn); !isTCP {
		return false
	}
	withDescriptor(c, func(fd uintptr) {
		// Clearing this option restores automatic buffer sizing. It requires Linux 5.14.
		ok = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, unix.SO_BUF_LOCK, 0) == nil
		if ok && on {
			ok = isNear(fd) && syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, unreadMax) == nil
		}
	})
	return ok
}

// isNear reports whether the lowest round-trip time of a TCP socket is at most nearRTT.
func isNear(fd uintptr) bool {
	info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
	return err == nil && time.Duration(info.Min_rtt)*time.Microsecond <= nearRTT
}

// hasUnreadBytes reports whether a read of the connection is known not to wait.
func hasUnreadBytes(c net.Conn) bool {
	// The call cannot block, so it bypasses the scheduler, like the reads of package socket. If it fails, unread
	// stays 0.
	var unread int32
	withDescriptor(c, func(fd uintptr) {
		_, _, _ = syscall.RawSyscall(syscall.SYS_IOCTL, fd, syscall.TIOCINQ, uintptr(unsafe.Pointer(&unread)))
	})
	return unread > 0
}

// withDescriptor calls f with the file descriptor of a connection, unless it has none or is closed.
func withDescriptor(c net.Conn, f func(fd uintptr)) {
	if socket, ok := c.(syscall.Conn); ok {
		if raw, err := socket.SyscallConn(); err == nil {
			_ = raw.Control(f)
		}
	}
}
