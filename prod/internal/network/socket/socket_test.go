package socket

import (
	"errors"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/nettest"
)

func pipe() (a, b net.Conn, stop func(), err error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, nil, nil, err
	}
	defer l.Close()
	if a, err = net.Dial("tcp", l.Addr().String()); err == nil {
		b, err = l.Accept()
	}
	return WithRawSyscalls(a), WithRawSyscalls(b), func() { a.Close(); b.Close() }, err
}

func TestConformance(t *testing.T) { nettest.TestConn(t, pipe) }

// Errors must match those of package net, which net/http uses to distinguish a disconnect from a bad request.
func TestErrors(t *testing.T) {
	a, b, stop, err := pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	fails := func(op string, f func([]byte) (int, error), want error) {
		t.Helper()
		n, err := f([]byte{1})
		if e, ok := err.(*net.OpError); n != 0 || !ok || e.Op != op || !errors.Is(err, want) {
			t.Errorf("%s: %d, %v; want %v", op, n, err, want)
		}
	}
	b.(interface{ SetLinger(int) error }).SetLinger(0)
	b.Close()
	fails("read", b.Read, net.ErrClosed)
	fails("read", a.Read, syscall.ECONNRESET)
	fails("write", a.Write, syscall.EPIPE)
	a.SetDeadline(time.Unix(1, 0))
	fails("write", a.Write, os.ErrDeadlineExceeded)
}
