package inbound

import (
	"syscall"
	"testing"
)

// TestUnsentDataIsLimited checks that the kernel buffers little data for a client that does not read.
func TestUnsentDataIsLimited(t *testing.T) {
	l, _, idle := serve(t, 4)
	sendRequest(t, dial(t, l), nil, "/")
	raw, err := (<-idle).(*slotConn).Conn.(syscall.Conn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	got := 0
	controlErr := raw.Control(func(fd uintptr) {
		got, err = syscall.GetsockoptInt(int(fd), syscall.IPPROTO_TCP, optionUnsent)
	})
	if got != unsentMax || err != nil || controlErr != nil {
		t.Errorf("%d bytes may be unsent: %v, %v", got, err, controlErr)
	}
}
