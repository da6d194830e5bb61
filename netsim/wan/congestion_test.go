//go:build linux

package wan

import (
	"errors"
	"net"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"granary/netsim"
)

// withSocket calls f with the descriptor of a connection.
func withSocket(t *testing.T, c net.Conn, f func(fd int) error) {
	t.Helper()
	raw, err := c.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	controlErr := raw.Control(func(fd uintptr) { err = f(int(fd)) })
	if err := errors.Join(err, controlErr); err != nil {
		t.Fatal(err)
	}
}

// Both ends of a connection use the selected algorithm, whether or not the host allows it as a namespace's default.
func TestCongestionControl(t *testing.T) {
	available, err := os.ReadFile("/proc/sys/net/ipv4/tcp_available_congestion_control")
	if err != nil {
		t.Skip(err)
	}
	for _, want := range strings.Fields(string(available)) {
		client, server := mustConnect(t, up(t, two(netsim.Path{}), Options{Congestion: want}), "a1", "b1")
		for _, c := range []net.Conn{client, server} {
			withSocket(t, c, func(fd int) error {
				got, err := unix.GetsockoptString(fd, unix.IPPROTO_TCP, unix.TCP_CONGESTION)
				if got != want {
					t.Errorf("%v uses %q, want %q", c.LocalAddr(), got, want)
				}
				return err
			})
		}
	}
	_, err = StartNetwork(two(netsim.Path{}), Options{Congestion: "unknown"})
	if err == nil || !strings.Contains(err.Error(), "tcp_available_congestion_control") {
		t.Errorf("an unknown algorithm: %v", err)
	}
}
