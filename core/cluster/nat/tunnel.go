package nat

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"granary/core/lib/link"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

const (
	// tunnelsMax is the maximum number of open tunnels with one member.
	tunnelsMax = 1024
	// setupTimeout limits a tunnel's dial, and the wait for a callback. It is stretched on a slow path.
	setupTimeout = 5 * time.Second
	// setupTimeoutMax replaces it where the path cannot be measured. It limits the time until a tunnel's header and any
	// inner handshake are complete, because neither end of a relayed stream can measure both of its legs.
	setupTimeoutMax = link.TimeoutFactorMax * setupTimeout
)

var (
	errNotMember = errors.New("not a member")
	errLimit     = errors.New("too many streams")
	errHeader    = errors.New("malformed tunnel header")
)

// operation is the purpose of a tunnel, as stated in its header.
type operation uint8

const (
	opCallback operation = 1 + iota // the sender dialled on request; the receiver sends the next header
	opCalls                         // the tunnel carries the sender's calls, of the header's class
	opForward                       // the receiver is to relay the stream to the header's node
	opRelayed                       // the sender relays a stream from the header's node
)

// header is the first message on a tunnel: operation (1 byte), class (1) and node ID (32).
type header struct {
	op    operation
	class rpc.Class // only for opCalls
	node  rt.NodeID // only for opForward and opRelayed
}

const headerSize = 2 + len(rt.NodeID{})

func (h header) encode() []byte { return append([]byte{byte(h.op), byte(h.class)}, h.node[:]...) }

func readHeader(r io.Reader) (header, error) {
	var b [headerSize]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		return header{}, err
	}
	h := header{op: operation(b[0]), class: rpc.Class(b[1]), node: rt.NodeID(b[2:])}
	if h.op < opCallback || h.op > opRelayed || h.class > rpc.Bulk {
		return header{}, fmt.Errorf("%w: operation %d, class %d", errHeader, h.op, h.class)
	}
	return h, nil
}

// tunnel is a connection of class Tunnel with a member. Its fields are guarded by the Transport's lock.
type tunnel struct {
	rpc.Conn
	t *Transport
	// deadline is when the sweeper closes the tunnel. It is 0 once the endpoint has taken over, since the
	// endpoint detects silence itself.
	deadline time.Duration
	// forwardsTo is the target of the stream, if this node relays it for the tunnel's peer.
	forwardsTo rt.NodeID
	// callee is the node that receives this node's calls through the tunnel, or zero.
	callee rt.NodeID
	// servesCalls is set if the tunnel is a reversed connection for the peer's calls to this node.
	servesCalls bool
}

// registerTunnel starts tracking a new connection of class Tunnel. It closes the connection instead if the peer
// is not a member, which excludes the keys of join tokens, or has too many tunnels.
func (t *Transport) registerTunnel(raw rpc.Conn) (*tunnel, error) {
	tun := &tunnel{Conn: raw, t: t, deadline: t.env.Now() + setupTimeoutMax}
	t.lock.Lock()
	// Membership is checked under the lock, so that a concurrent removal either is seen here or finds the tunnel.
	err := t.checkTunnelAllowed(raw.Peer())
	if err == nil {
		t.peerOf(raw.Peer()).tunnels++
		t.tunnels = append(t.tunnels, tun)
	}
	t.lock.Unlock()
	if err != nil {
		raw.Close()
		return nil, err
	}
	t.sweeper.Unpark()
	return tun, nil
}

func (t *Transport) checkTunnelAllowed(peer rt.NodeID) error {
	switch {
	case !t.isMember(peer):
		return errNotMember
	case t.peerOf(peer).tunnels >= tunnelsMax:
		return errLimit
	}
	return nil
}

// Close closes the tunnel and stops tracking it. It is idempotent.
func (tun *tunnel) Close() error {
	t := tun.t
	t.lock.Lock()
	if i := slices.Index(t.tunnels, tun); i >= 0 {
		t.tunnels = slices.Delete(t.tunnels, i, i+1)
		t.peerOf(tun.Peer()).tunnels--
	}
	t.lock.Unlock()
	return tun.Conn.Close()
}

// update runs f, which modifies the tunnel's fields, under the Transport's lock.
func (tun *tunnel) update(f func()) {
	tun.t.lock.Lock()
	defer tun.t.lock.Unlock()
	f()
}

// sendHeader writes h, and closes the tunnel if that fails.
func (tun *tunnel) sendHeader(h header) error {
	_, err := tun.Write(h.encode())
	if err != nil {
		tun.Close()
	}
	return err
}

// tunnelsWhere returns the open tunnels that match, oldest first. match runs under t.lock.
func (t *Transport) tunnelsWhere(match func(*tunnel) bool) []*tunnel {
	t.lock.Lock()
	defer t.lock.Unlock()
	return slices.DeleteFunc(slices.Clone(t.tunnels), func(tun *tunnel) bool { return !match(tun) })
}

// closeTunnelsOfRemoved closes the tunnels with removed members. That ends the streams that this node relays
// from or to them, and its own connections that they relay.
func (t *Transport) closeTunnelsOfRemoved() {
	for _, tun := range t.tunnelsWhere(func(tun *tunnel) bool { return !t.isMember(tun.Peer()) }) {
		tun.Close()
	}
}

// dialTunnel opens a tunnel to a member's advertised address.
func (t *Transport) dialTunnel(ctx context.Context, peer rt.NodeID) (*tunnel, error) {
	addr, ok := t.members.MemberAddr(peer)
	if !ok {
		return nil, errNotMember
	}
	raw, err := t.Transport.Dial(ctx, rpc.Target{Addr: addr, Peer: peer, Class: rpc.Tunnel, Timeout: setupTimeout})
	if err != nil {
		return nil, err
	}
	return t.registerTunnel(raw)
}

// serveTunnel reads the header of a tunnel that the peer has initiated, and acts on it.
func (t *Transport) serveTunnel(ctx context.Context, tun *tunnel) {
	h, err := readHeader(tun)
	switch {
	case err != nil:
	case h.op == opCallback:
		err = t.deliverCallback(tun)
	case h.op == opCalls:
		tun.update(func() { tun.deadline, tun.servesCalls = 0, true })
		t.endpoint.Serve(indirectConn{tun, h.class, rpc.Path{Kind: rpc.Reversed}})
	case h.op == opForward:
		err = t.relayStream(ctx, tun, h.node)
	case h.op == opRelayed:
		err = t.acceptRelayed(tun, h.node)
	}
	if err == nil {
		return
	}

	tun.Close()
	if !errors.Is(err, io.EOF) { // a probe closes its tunnel without a header
		t.env.Debug("a tunnel was refused or failed", "peer", tun.Peer().Short(), "err", err)
	}
}
