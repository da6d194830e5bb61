package dial

import (
	"context"
	"errors"
	"net"
	"strings"
	"syscall"
	"testing"
)

func TestAnySkipsSilentAndRefusingAddresses(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	working, port, _ := net.SplitHostPort(listener.Addr().String())

	const silent, refusing = "127.0.0.2", "127.0.0.3"
	dialer := &net.Dialer{ControlContext: func(ctx context.Context, _, addr string, _ syscall.RawConn) error {
		switch {
		case strings.HasPrefix(addr, silent):
			<-ctx.Done()
		case strings.HasPrefix(addr, refusing):
			return syscall.ECONNREFUSED
		}
		return ctx.Err()
	}}

	conn, err := Any(t.Context(), dialer, []string{silent, refusing, working}, port)
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
	if _, err := Any(t.Context(), dialer, []string{refusing, refusing}, port); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("without a working address: %v", err)
	}
}
