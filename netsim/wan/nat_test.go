//go:build linux

package wan

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"granary/netsim"
)

// natNetwork returns a network of three zones with two nodes each, in which b and c are behind NAT.
func natNetwork(t *testing.T) *Network {
	t.Helper()
	if _, err := exec.LookPath("nft"); err != nil {
		t.Skip(ErrNoNftables)
	}
	topo := netsim.HomeTopology(2, 0, 0, 0)
	topo.Between.Delay = time.Millisecond
	topo.Zones[1].NAT, topo.Zones[2].NAT = true, true
	return up(t, topo, Options{})
}

// connect opens a TCP connection between two nodes, and returns the dialing and the accepting end.
func connect(t *testing.T, n *Network, from, to string, timeout time.Duration) (out, in net.Conn, err error) {
	t.Helper()
	target, _ := n.findNode(to)
	var l net.Listener
	if err := n.RunInNamespace(to, func() (err error) {
		l, err = net.Listen("tcp4", target.addr.String()+":0")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if err := n.RunInNamespace(from, func() (err error) {
		out, err = net.DialTimeout("tcp4", l.Addr().String(), timeout)
		return err
	}); err != nil {
		return nil, nil, err
	}
	if in, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { out.Close(); in.Close() })
	out.SetDeadline(time.Now().Add(timeout))
	in.SetDeadline(time.Now().Add(timeout))
	return out, in, nil
}

func mustConnect(t *testing.T, n *Network, from, to string) (out, in net.Conn) {
	t.Helper()
	out, in, err := connect(t, n, from, to, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	return out, in
}

func peerIP(c net.Conn) string { return c.RemoteAddr().(*net.TCPAddr).IP.String() }

func TestNATAllowsOnlyOutboundConnections(t *testing.T) {
	n := natNetwork(t)
	out, in := mustConnect(t, n, "b1", "a1")
	if got := peerIP(in); got != n.gateways[0].public.String() {
		t.Errorf("the connection comes from %s, want the public address %s", got, n.gateways[0].public)
	}
	sent := bytes.Repeat([]byte("0123456789"), 100_000)
	go out.Write(sent)
	go io.Copy(in, in)
	got := make([]byte, len(sent))
	if _, err := io.ReadFull(out, got); err != nil || !bytes.Equal(got, sent) {
		t.Fatalf("the echo differs: %v", err)
	}
	zones := n.Stats(false).Zones
	if size := int64(len(sent)); zones["b"].Sent < size || zones["b"].Received < size || zones["c"].Sent > 0 {
		t.Errorf("counted %+v for an echo of %d bytes", zones, size)
	}
	if _, in := mustConnect(t, n, "b1", "b2"); peerIP(in) != n.nodes[2].addr.String() {
		t.Errorf("a connection within the zone comes from %s", peerIP(in))
	}
	for _, from := range []string{"a1", "c1"} {
		var timeout net.Error
		if _, _, err := connect(t, n, from, "b1", 200*time.Millisecond); !errors.As(err, &timeout) ||
			!timeout.Timeout() {
			t.Errorf("dial from %s: %v, want a timeout", from, err)
		}
	}
}

func expectReset(t *testing.T, c net.Conn) {
	t.Helper()
	c.Write([]byte{1})
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("read: %v, want a reset", err)
	}
}

func TestNewPublicAddressBreaksConnections(t *testing.T) {
	n := natNetwork(t)
	out, before := mustConnect(t, n, "b1", "a1")
	if err := n.ChangePublicAddress("b"); err != nil {
		t.Fatal(err)
	}
	expectReset(t, out)
	if _, after := mustConnect(t, n, "b1", "a1"); peerIP(after) == peerIP(before) {
		t.Errorf("the address is still %s", peerIP(after))
	}
	if err := n.ChangePublicAddress("a"); !errors.Is(err, netsim.ErrUnknownName) {
		t.Errorf("a zone without NAT: %v", err)
	}
}

// The timeout is set in the zone's own gateway. The kernel expires mappings in real time, so the effect is left
// to "make crash ONLY=nat".
func TestNATTimeoutAppliesToOneZone(t *testing.T) {
	n := natNetwork(t)
	if err := n.SetNATTimeout("b", 7*time.Second); err != nil {
		t.Fatal(err)
	}
	for _, g := range n.gateways {
		var seconds []byte
		err := runInNamespace(g.ns.file, func() (err error) {
			seconds, err = os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_established")
			return err
		})
		if err != nil || (string(seconds) == "7\n") != (g.zone == "b") {
			t.Errorf("zone %s: timeout %q, %v", g.zone, seconds, err)
		}
	}
}
