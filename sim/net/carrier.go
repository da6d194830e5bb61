package net

import (
	"fmt"
	"io"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

// A handshake over a carrier is modelled by two flights with the sizes of TLS. Each starts with the sender's
// key and one byte: the class from the dialer, and the admission verdict from the acceptor. Keys are taken on
// trust and nothing is encrypted, so the tests of prod/internal/network/tcp cover forgery and eavesdropping.

// carriedConn is a connection that runs inside another one.
type carriedConn struct {
	rpc.Conn
	peer  rt.NodeID
	class rpc.Class
}

func (c carriedConn) Peer() rt.NodeID  { return c.peer }
func (c carriedConn) Class() rpc.Class { return c.class }

// DialOver implements rpc.Transport. It takes one round trip.
func (t *Transport) DialOver(carrier rpc.Conn, target rpc.Target) (rpc.Conn, error) {
	key := t.self
	if target.As != nil {
		key = NodeIDOf(*target.As)
	}
	_, _ = carrier.Write(encodeFlight(clientHelloBytes, key, byte(target.Class))) // a failure also fails the read
	peer, admitted, err := readFlight(carrier, serverHelloBytes)
	switch {
	case err != nil:
		err = fmt.Errorf("%w: %w", rpc.ErrUnreachable, err)
	case peer != target.Peer:
		err = fmt.Errorf("%w: the node there is %s", rpc.ErrIdentity, peer.Short())
	case admitted == 0:
		err = fmt.Errorf("%w: %s", errNotAdmitted, key.Short())
	default:
		return carriedConn{carrier, peer, target.Class}, nil
	}
	carrier.Close()
	return nil, err
}

// AcceptOver implements rpc.Transport.
func (t *Transport) AcceptOver(carrier rpc.Conn) (rpc.Conn, error) {
	peer, class, err := readFlight(carrier, clientHelloBytes)
	if err == nil && (t.admit == nil || !t.admit(peer) || rpc.Class(class) > rpc.Tunnel) {
		_, _ = carrier.Write(encodeFlight(serverHelloBytes, t.self, 0))
		err = fmt.Errorf("%w: %s is not admitted", rpc.ErrIdentity, peer.Short())
	}
	if err == nil {
		_, err = carrier.Write(encodeFlight(serverHelloBytes, t.self, 1))
	}
	if err != nil {
		carrier.Close()
		return nil, err
	}
	return carriedConn{carrier, peer, rpc.Class(class)}, nil
}

func encodeFlight(size int, key rt.NodeID, value byte) []byte {
	flight := make([]byte, size)
	flight[copy(flight, key[:])] = value
	return flight
}

func readFlight(r io.Reader, size int) (key rt.NodeID, value byte, err error) {
	flight := make([]byte, size)
	_, err = io.ReadFull(r, flight)
	value = flight[copy(key[:], flight)]
	return key, value, err
}
