package loopback

import (
	"net"
	"testing"
)

func TestReservationOutlastsServer(t *testing.T) {
	addrs, err := Reserve(2)
	if err != nil || len(addrs) != 2 {
		t.Fatalf("got %v, %v", addrs, err)
	}
	for _, addr := range addrs {
		l, err := net.Listen("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		l.Close()
		if reserveAddress(addr) == nil {
			t.Errorf("%s was reserved a second time", addr)
		}
	}
}

func TestPortOfAnotherServerIsNotReserved(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if reserveAddress(l.Addr().String()) == nil {
		t.Error("reserved a port that is in use")
	}
}
