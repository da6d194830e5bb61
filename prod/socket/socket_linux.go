//go:build !race

package socket

import (
	"io"
	"net"
	"os"
	"syscall"
	"unsafe"
)

// callMax bounds the bytes of one system call, during which the garbage collector cannot stop the thread.
const callMax = 256 << 10

// Wrap returns a connection that behaves as c does. It returns c unless that is a TCP connection.
func Wrap(c net.Conn) net.Conn {
	if tcp, ok := c.(*net.TCPConn); ok {
		if raw, err := tcp.SyscallConn(); err == nil {
			return &conn{tcp, raw}
		}
	}
	return c
}

type conn struct {
	*net.TCPConn
	raw syscall.RawConn
}

// Read implements net.Conn.
func (c *conn) Read(p []byte) (n int, err error) {
	if len(p) == 0 {
		return 0, nil
	}
	var errno syscall.Errno
	err = c.raw.Read(func(fd uintptr) bool {
		n, errno = call(syscall.SYS_READ, fd, p)
		return errno != syscall.EAGAIN
	})
	if err = c.failure("read", err, errno); err == nil && n == 0 {
		return 0, io.EOF
	}
	return n, err
}

// Write implements net.Conn.
func (c *conn) Write(p []byte) (n int, err error) {
	var errno syscall.Errno
	err = c.raw.Write(func(fd uintptr) bool {
		for errno = 0; n < len(p) && errno == 0; {
			var more int
			more, errno = call(syscall.SYS_WRITE, fd, p[n:])
			n += more
		}
		return errno != syscall.EAGAIN
	})
	return n, c.failure("write", err, errno)
}

// call reads or writes the beginning of p, which is not empty.
func call(trap, fd uintptr, p []byte) (int, syscall.Errno) {
	for {
		n, _, errno := syscall.RawSyscall(trap, fd, uintptr(unsafe.Pointer(&p[0])),
			uintptr(min(len(p), callMax)))
		if errno == 0 {
			return int(n), 0
		}
		if errno != syscall.EINTR {
			return 0, errno
		}
	}
}

// failure returns the error that package net would, of the wait or else of the system call. net/http looks at
// its Op.
func (c *conn) failure(op string, wait error, errno syscall.Errno) error {
	if e, ok := wait.(*net.OpError); ok {
		e.Op = op
	}
	if wait != nil || errno == 0 {
		return wait
	}
	return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(),
		Err: os.NewSyscallError(op, errno)}
}
