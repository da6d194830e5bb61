package rpc

import (
	"cmp"
	"context"
	"errors"
	"time"

	"granary/core/lib/link"
	"granary/core/rt"
)

// Class is a traffic class. Small messages and bulk data use separate connections, so that a block transfer
// never delays a metadata request.
type Class uint8

// The traffic classes.
const (
	Meta Class = iota // rows, pings and other small messages
	Bulk              // block bodies
	// Tunnel connections never reach an Endpoint as such. Package core/cluster/nat uses them to carry
	// reversed and relayed connections.
	Tunnel
)

// Identity is a node's Ed25519 seed, from which its key pair and NodeID are derived. The node authenticates
// with it on every connection. The zero Identity stands for the transport's own.
type Identity struct{ Seed [32]byte }

// Target specifies the address to dial and the peer expected at that address.
type Target struct {
	Addr  string    // host:port in production, an opaque name in the simulator
	Peer  rt.NodeID // the key with which the other end must authenticate
	Class Class
	As    *Identity // a join token's identity, or nil for the transport's own
	// AnyPeer makes Dial ignore Peer and accept any key. The other end is then unauthenticated, so the connection is
	// only fit to be a carrier; see Transport.AcceptOver.
	AnyPeer bool
	// Parallel hints that the connection will carry short bursts between idle periods, and that each burst
	// should be sent without delay.
	Parallel bool
	// Timeout limits the time to connect, which takes one round trip. The limit for the whole dial follows from that
	// time; see ReportConnected. If Timeout is 0, only the context limits the dial.
	Timeout time.Duration
	// OnConnect, if not nil, receives the time that it took to connect, before the handshake begins. It must not block.
	OnConnect func(elapsed time.Duration)
}

// ConnectTimeout returns the time that a Transport has to connect to the target.
func (t Target) ConnectTimeout() time.Duration { return cmp.Or(t.Timeout, 24*time.Hour) }

// ReportConnected returns the time that is left for the handshake, and calls OnConnect. A Transport must call it as
// soon as it has connected. A dial thus adapts to a slow path without any earlier measurement, whereas it ends after
// Timeout if the other end is gone or frozen.
func (t Target) ReportConnected(elapsed time.Duration) (left time.Duration) {
	if t.OnConnect != nil {
		t.OnConnect(elapsed)
	}
	return link.StretchTimeout(t.ConnectTimeout(), elapsed) - elapsed
}

// Transport opens and accepts authenticated, ordered, reliable byte streams between nodes. It does not
// interpret their content. Safe for concurrent use.
type Transport interface {
	// Self returns the node ID with which the transport authenticates by default.
	Self() rt.NodeID
	// Addr returns the default address at which other nodes can dial this node.
	Addr() string
	// Dial connects to t and authenticates both ends.
	//
	// Errors: ErrUnreachable; ErrIdentity if the other end presented the wrong key or rejected ours; ctx's
	// error; context.DeadlineExceeded after t.Timeout.
	Dial(ctx context.Context, t Target) (Conn, error)
	// Accept blocks until a peer that passes the admission function connects. After Close it returns
	// ErrClosed.
	Accept(ctx context.Context) (Conn, error)
	// DialOver is like Dial, but performs the handshake over an existing stream instead of connecting to
	// t.Addr. The nodes that forward the stream can neither read nor alter the new connection. It takes
	// ownership of carrier. Closing carrier aborts the handshake, for which the caller must set a time limit.
	DialOver(carrier Conn, t Target) (Conn, error)
	// AcceptOver is the counterpart of DialOver. It fails unless the peer passes the admission function.
	AcceptOver(carrier Conn) (Conn, error)
	// Admit sets the admission function, which decides during the handshake whether a key may connect and
	// must not block. Until Admit is called, all connections are rejected.
	Admit(func(peer rt.NodeID) bool)
	// Close closes the listener and every connection.
	Close() error
}

// Conn is one authenticated byte stream. One task may read while another writes.
type Conn interface {
	Peer() rt.NodeID
	Class() Class
	// Read blocks until at least one byte is available. It returns io.EOF after the other end has closed
	// cleanly.
	Read(p []byte) (int, error)
	// Write blocks until all of p has been accepted for sending, which does not imply delivery.
	Write(p []byte) (int, error)
	// Close closes both directions of the stream and unblocks pending Reads and Writes.
	Close() error
}

// Transport error kinds, for use with errors.Is.
var (
	ErrUnreachable = errors.New("peer unreachable")
	ErrIdentity    = errors.New("peer identity refused")
	ErrClosed      = errors.New("transport closed")
	// ErrNotAdmitted accompanies ErrIdentity if the peer has proved its identity, and has then rejected this node's
	// key. That peer is therefore running. ErrIdentity alone also covers another machine at the peer's address.
	ErrNotAdmitted = errors.New("the peer does not admit this node")
	// ErrLookupPending accompanies ErrUnreachable if a dial has waited in vain for the first lookup of a host name. The
	// lookup continues under its own deadline, so a caller that has the time can dial again at once.
	ErrLookupPending = errors.New("no name server has answered yet")
)
