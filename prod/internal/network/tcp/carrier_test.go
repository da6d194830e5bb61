package tcp

import (
	"bytes"
	"io"
	"net"
	"testing"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

// relayedPipe is one end of a carrier whose relay sees, and may alter, everything that is written to it.
type relayedPipe struct {
	net.Conn
	relay func(data []byte)
}

func (relayedPipe) Peer() rt.NodeID  { return rt.NodeID{} }
func (relayedPipe) Class() rpc.Class { return rpc.Tunnel }

func (p relayedPipe) Write(data []byte) (int, error) {
	data = bytes.Clone(data)
	p.relay(data)
	return p.Conn.Write(data)
}

func TestRelayCanNeitherReadNorAlter(t *testing.T) {
	a, b := node(t, 10).Transport, node(t, 20).Transport
	b.Admit(func(id rt.NodeID) bool { return id == a.Self() })
	secret, forged := []byte("a secret row"), bytes.Repeat([]byte("x"), 5000)
	left, right := net.Pipe()
	defer left.Close()
	go func() {
		conn, err := a.DialOver(relayedPipe{left, func(data []byte) {
			if bytes.Contains(data, secret) {
				t.Error("the relay saw the plaintext")
			}
			if len(data) >= len(forged) {
				data[100] ^= 1
			}
		}}, rpc.Target{Peer: b.Self()})
		if err == nil {
			conn.Write(secret)
			conn.Write(forged)
		}
		io.Copy(io.Discard, left)
	}()
	conn, err := b.AcceptOver(relayedPipe{right, func([]byte) {}})
	if err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(io.LimitReader(conn, 1000)); err == nil || !bytes.Equal(got, secret) {
		t.Errorf("read %q and %v, want the secret and then an error", got, err)
	}
}
