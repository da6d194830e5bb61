package rpc

import (
	"context"
	"slices"
	"time"

	"granary/core/rt"
)

// PathKind is the way in which a connection was established.
type PathKind uint8

// The kinds of path, from most to least preferred. Package core/cluster/nat provides the indirect ones.
const (
	Direct   PathKind = iota // the calling node dialled the peer
	Reversed                 // the peer dialled the calling node, at its request
	Relayed                  // a third node forwards the encrypted stream
)

// Known implements codec.Enum.
func (k PathKind) Known() bool { return k <= Relayed }

// String returns "direct", "reversed" or "relayed".
func (k PathKind) String() string { return [...]string{"direct", "reversed", "relayed"}[k] }

// Path describes the route of a connection. The zero Path is a direct connection.
type Path struct {
	Kind  PathKind
	Relay rt.NodeID // the forwarding node; zero unless Kind is Relayed
}

// IndirectConn is a Conn that reports its path. Any other Conn is direct.
type IndirectConn interface {
	Conn
	Path() Path
}

func (c *conn) path() Path {
	if indirect, ok := c.raw.(IndirectConn); ok {
		return indirect.Path()
	}
	return Path{}
}

// PathTo returns the path of the Meta connection that carries this node's calls to a peer. ok is false if
// there is no such connection.
func (ep *Endpoint) PathTo(id rt.NodeID) (path Path, ok bool) {
	c := ep.metaConn(id)
	if c == nil {
		return Path{}, false
	}
	return c.path(), true
}

// PathFrom returns the path of the newest Meta connection that carries a peer's calls to this node. ok is
// false if there is no such connection, or if the peer's release has no support for indirect paths.
func (ep *Endpoint) PathFrom(id rt.NodeID) (path Path, ok bool) {
	c := ep.newestInbound(id)
	if c == nil {
		return Path{}, false
	}
	return c.path(), true
}

// newestInbound returns the newest accepted Meta connection of a peer, or nil. Such a connection stays open for a while
// after it has fallen silent, but is then no longer a way to reach the peer.
func (ep *Endpoint) newestInbound(id rt.NodeID) *conn {
	now := ep.env.Now()
	ep.lock.Lock()
	defer ep.lock.Unlock()
	if p := ep.peers[id]; p != nil {
		for _, c := range slices.Backward(p.inbound) {
			silence := now - time.Duration(c.lastRead.Load())
			if !c.unusable.Load() && silence < p.stretchTimeout(ep.cfg.SilenceMax) {
				return c
			}
		}
	}
	return nil
}

// recordInbound remembers an established, accepted connection for PathFrom. The caller must hold the
// endpoint's lock.
func (p *peer) recordInbound(c *conn) {
	if c.class == Meta {
		p.inbound = append(slices.DeleteFunc(p.inbound, func(o *conn) bool { return o.unusable.Load() }), c)
	}
}

// RequestCallback invokes Hooks.OnCallback at a peer, over the connection that PathFrom describes. It does
// not block, and the request is lost if there is no such connection or if it fails.
func (ep *Endpoint) RequestCallback(id rt.NodeID) {
	c := ep.newestInbound(id)
	if c == nil {
		return
	}
	c.lock.Lock()
	err := c.enqueueControlFrame(finishFrame(newFrame(0), kindCallback, 0, 0))
	c.unlockAndCloseIf(err)
}

func (c *conn) onCallback() error {
	if c.ep.hooks.OnCallback != nil {
		c.ep.hooks.OnCallback(c.peer.id)
	}
	return nil
}

// Serve serves a peer's calls on raw, as if the transport had accepted it. It does not block, and takes
// ownership of raw.
func (ep *Endpoint) Serve(raw Conn) {
	if c := ep.registerConn(raw, false, false); c != nil {
		ep.group.Go("rpc.read", func(context.Context) error {
			c.handshakeAndRead(func() { ep.onPeerConnected(c) })
			return nil
		})
	}
}

// ReplaceWorsePaths replaces the connections for calls to a peer whose paths are less preferred than best.
// Calls in progress finish on the old connections. It does not block.
func (ep *Endpoint) ReplaceWorsePaths(id rt.NodeID, best PathKind) {
	ep.lock.Lock()
	worse := ep.connsWhere(func(c *conn) bool {
		return c.peer.id == id && c.dialled && !c.unusable.Load() && c.path().Kind > best
	})
	ep.lock.Unlock()
	for _, c := range worse {
		c.retire()
	}
	if len(worse) > 0 {
		ep.Preconnect(id)
	}
}

// retire makes an established connection refuse new calls, and close after its last one.
func (c *conn) retire() {
	c.lock.Lock()
	if c.ready {
		c.retired = true
		c.unusable.Store(true)
	}
	c.unlockAndCloseIf(c.checkRetired())
}
