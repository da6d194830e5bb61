//go:build !race

package socket

import (
	"io"
	"net"
	"os"
	"syscall"
	"unsafe"
)

// syscallBytesMax limits the bytes transferred per system call, because the garbage collector cannot preempt
// the thread during a raw call.
const syscallBytesMax = 256 << 10

// WithRawSyscalls returns a connection that behaves like c but uses raw system calls. It returns c itself if c is not a
// TCP connection.
func WithRawSyscalls(c net.Conn) net.Conn {
	if tcp, ok := c.(*net.TCPConn); ok {
		if raw, err := tcp.SyscallConn(); err == nil {
			return &rawSyscallConn{tcp, raw}
		}
	}
	return c
}

type rawSyscallConn struct {
	*net.TCPConn
	raw syscall.RawConn
}

// Read reads from the socket with a raw system call, which bypasses the Go scheduler. If no data is
// available, it waits in the network poller.
func (c *rawSyscallConn) Read(p []byte) (n int, err error) {
	if len(p) == 0 {
		return 0, nil
	}
	var errno syscall.Errno
	err = c.raw.Read(func(fd uintptr) bool {
		n, errno = rawSyscall(syscall.SYS_READ, fd, p)
		return errno != syscall.EAGAIN
	})
	if err = c.opError("read", err, errno); err == nil && n == 0 {
		return 0, io.EOF
	}
	return n, err
}

// Write sends all of p with raw system calls, which bypass the Go scheduler. While the send buffer is full,
// it waits in the network poller.
func (c *rawSyscallConn) Write(p []byte) (n int, err error) {
	var errno syscall.Errno
	err = c.raw.Write(func(fd uintptr) bool {
		for errno = 0; n < len(p) && errno == 0; {
			var more int
			more, errno = rawSyscall(syscall.SYS_WRITE, fd, p[n:])
			n += more
		}
		return errno != syscall.EAGAIN
	})
	return n, c.opError("write", err, errno)
}

// rawSyscall reads or writes a prefix of p, retrying on EINTR. p must not be empty.
func rawSyscall(trap, fd uintptr, p []byte) (int, syscall.Errno) {
	for {
		n, _, errno := syscall.RawSyscall(trap, fd, uintptr(unsafe.Pointer(&p[0])),
			uintptr(min(len(p), syscallBytesMax)))
		if errno == 0 {
			return int(n), 0
		}
		if errno != syscall.EINTR {
			return 0, errno
		}
	}
}

// opError converts a poller error or an errno to the error that package net would return. net/http inspects
// its Op field.
func (c *rawSyscallConn) opError(op string, pollErr error, errno syscall.Errno) error {
	if e, ok := pollErr.(*net.OpError); ok {
		e.Op = op
	}
	if pollErr != nil || errno == 0 {
		return pollErr
	}
	return &net.OpError{
		Op:     op,
		Net:    "tcp",
		Source: c.LocalAddr(),
		Addr:   c.RemoteAddr(),
		Err:    os.NewSyscallError(op, errno),
	}
}
