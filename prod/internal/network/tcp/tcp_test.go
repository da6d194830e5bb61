package tcp

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"granary/core/lib/rpc"
	"granary/core/lib/rpc/rpctest"
	"granary/core/rt"
	"granary/prod/internal/system/sched"
	"granary/sim/testtier"
)

func identity(n byte) rpc.Identity { return rpc.Identity{Seed: [32]byte{n}} }

func node(t testing.TB, n byte) rpctest.Node {
	id := identity(n)
	tr, err := Listen(Config{Identity: id, Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	env := sched.New(tr.Self(), sched.Options{})
	t.Cleanup(func() {
		tr.Close()
		if !env.Stop(5 * time.Second) {
			t.Error("tasks are left")
		}
	})
	return rpctest.Node{Env: env, Transport: tr}
}

func TestConformance(t *testing.T) {
	testtier.SkipSlow(t)
	rpctest.Run(t, func(t *testing.T) rpctest.World {
		return rpctest.World{
			Nodes: [2]rpctest.Node{node(t, 10), node(t, 20)},
			Run:   func(f func()) { f() },
		}
	})
}

// Only a refusal by the expected peer shows that this peer is running.
func TestRefusalIdentifiesPeer(t *testing.T) {
	near, far := node(t, 10).Transport, node(t, 20).Transport
	far.Admit(func(rt.NodeID) bool { return false })
	for _, peer := range []rt.NodeID{far.Self(), NodeIDOf(identity(30))} {
		_, err := near.Dial(t.Context(), rpc.Target{Addr: far.Addr(), Peer: peer})
		if !errors.Is(err, rpc.ErrIdentity) || errors.Is(err, rpc.ErrNotAdmitted) != (peer == far.Self()) {
			t.Errorf("dial %s at the address of %s: %v", peer.Short(), far.Self().Short(), err)
		}
	}
}

// A client without TLS, with an unknown protocol or without a certificate is disconnected without affecting
// others.
func TestInvalidClientsAreDisconnected(t *testing.T) {
	far := node(t, 20).Transport
	asked := make(chan rt.NodeID, 1)
	far.Admit(func(id rt.NodeID) bool {
		asked <- id
		return true
	})
	cert, err := newCertificate(identity(10))
	if err != nil {
		t.Fatal(err)
	}
	any := func(tls.ConnectionState) error { return nil }
	http := baseTLSConfig(cert, any)
	http.NextProtos = []string{"h2"}
	silent := baseTLSConfig(cert, any)
	bare := baseTLSConfig(cert, any)
	bare.Certificates, bare.NextProtos = nil, protocols[:]
	old := baseTLSConfig(cert, any)
	old.MinVersion = tls.VersionTLS12
	old.MaxVersion = tls.VersionTLS12
	old.NextProtos = protocols[:]
	for name, cfg := range map[string]*tls.Config{
		"h2":             http,
		"no ALPN":        silent,
		"no certificate": bare,
		"TLS 1.2":        old,
	} {
		c, err := tls.Dial("tcp", far.Addr(), cfg)
		if err == nil {
			_, err = c.Read(make([]byte, 1))
			c.Close()
		}
		if err == nil {
			t.Errorf("%s was admitted", name)
		}
	}
	raw, err := net.Dial("tcp", far.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	if _, err := raw.Write([]byte("GET / HTTP/1.1\r\n\r\n")); err != nil {
		t.Fatal(err)
	}
	io.Copy(io.Discard, raw) // until it is cut
	select {
	case id := <-asked:
		t.Errorf("%v was asked about", id)
	default:
	}
	near := node(t, 10).Transport
	c, err := near.Dial(t.Context(), rpc.Target{Addr: far.Addr(), Peer: far.Self()})
	if err != nil {
		t.Fatalf("an honest caller: %v", err)
	}
	c.Close()
}

// Clients that connect and send nothing occupy only handshake slots, and release them after the timeout.
func TestHandshakesAreBounded(t *testing.T) {
	id := identity(20)
	cfg := Config{Identity: id, Listen: "127.0.0.1:0", HandshakesMax: 2}
	cfg.HandshakeTimeout = 100 * time.Millisecond
	far, err := Listen(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()
	far.Admit(func(rt.NodeID) bool { return true })
	var mute []net.Conn
	for range 5 {
		c, err := net.Dial("tcp", far.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		mute = append(mute, c)
	}
	for _, c := range mute {
		io.Copy(io.Discard, c) // all are cut, the first two by the timeout
	}
	near := node(t, 10).Transport
	c, err := near.Dial(t.Context(), rpc.Target{Addr: far.Addr(), Peer: far.Self()})
	if err != nil {
		t.Fatalf("after they are gone: %v", err)
	}
	c.Close()
}

// A frozen node's kernel still accepts connections, so the handshake must have a limit of its own.
func TestTargetTimeoutLimitsHandshake(t *testing.T) {
	frozen, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer frozen.Close()
	near, err := Listen(Config{Identity: identity(10), HandshakeTimeout: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	defer near.Close()

	var connectTime time.Duration
	_, err = near.Dial(t.Context(), rpc.Target{
		Addr:      frozen.Addr().String(),
		Timeout:   time.Second,
		OnConnect: func(elapsed time.Duration) { connectTime = elapsed },
	})
	if !errors.Is(err, context.DeadlineExceeded) || connectTime == 0 {
		t.Errorf("connected after %v, and failed with: %v", connectTime, err)
	}
}

// TestUnknownAddressesCannotBlockMembers checks that a known address can complete its handshake however many
// unknown hosts connect.
func TestUnknownAddressesCannotBlockMembers(t *testing.T) {
	far, err := Listen(Config{Identity: identity(20), Listen: "127.0.0.1:0", HandshakesMax: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()
	near := node(t, 10).Transport
	far.Admit(func(id rt.NodeID) bool { return id == near.Self() })
	before, err := near.Dial(t.Context(), rpc.Target{Addr: far.Addr(), Peer: far.Self()})
	if err != nil {
		t.Fatal(err)
	}
	before.Close()
	connect := func(from byte) net.Conn {
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, from)}}
		c, err := d.DialContext(t.Context(), "tcp", far.Addr())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	again := connect(1)
	strangers := []net.Conn{connect(2), connect(3), connect(3), connect(4)}
	for _, c := range strangers[:3] {
		io.Copy(io.Discard, c) // until the next one takes its place
	}
	cert, err := newCertificate(identity(10))
	if err != nil {
		t.Fatal(err)
	}
	cfg := baseTLSConfig(cert, func(tls.ConnectionState) error { return nil })
	cfg.NextProtos = protocols[:1]
	verdict := make([]byte, 1)
	if _, err := io.ReadFull(tls.Client(again, cfg), verdict); err != nil || verdict[0] != admissionByte {
		t.Errorf("the member was told %q, %v", verdict, err)
	}
}
