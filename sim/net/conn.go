package net

import (
	"fmt"
	"io"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/netsim"
)

// Conn is one end of a connection. It implements rpc.Conn.
type Conn struct {
	t        *Transport
	number   uint64
	peer     rt.NodeID
	class    rpc.Class
	remote   *Conn
	mapping  *natMapping // shared by both ends; nil if the connection crosses no NAT
	in, out  *flow
	reader   rt.Waiter
	writer   rt.Waiter
	blocked  bool // a Write is waiting for send buffer space
	closed   bool
	closedAt time.Duration
	broken   error // set when the connection has been reset
}

// newConnPair creates both ends of the connection that d has established. The accepting node sees its end
// only once the dialer's final handshake flight has arrived.
func (n *Net) newConnPair(d *dialAttempt) *Conn {
	n.conns++
	make := func(t *Transport, peer rt.NodeID) *Conn {
		return &Conn{
			t:      t,
			number: n.conns,
			peer:   peer,
			class:  d.target.Class,
			reader: t.env.NewWaiter(),
			writer: t.env.NewWaiter(),
		}
	}
	a, b := make(d.t, d.peer.self), make(d.peer, d.key)
	a.remote, b.remote = b, a
	a.mapping = n.newMapping(a)
	b.mapping = a.mapping
	a.out = n.newFlow(a, b, clientFinishedBytes, d.roundTrip)
	b.out = n.newFlow(b, a, 0, d.roundTrip)
	a.in, b.in = b.out, a.out
	a.out.reverse, b.out.reverse = b.out, a.out
	netsim.PairStreams(a.out.stream, b.out.stream)
	a.t.conns = append(a.t.conns, a)
	n.recordEvent(Event{Kind: Open, Conn: a.number, From: a.t.node, To: b.t.node})
	a.out.sendHandshakeTail()
	return a
}

// Peer returns the authenticated ID of the node at the other end.
func (c *Conn) Peer() rt.NodeID { return c.peer }

// Class returns the traffic class for which the connection was dialed.
func (c *Conn) Class() rpc.Class { return c.class }

// Read implements rpc.Conn. After a reset it returns any data already received, then ErrReset.
func (c *Conn) Read(p []byte) (int, error) {
	c.t.env.Now()
	for {
		switch n := c.in.readableBytes(); {
		case c.closed:
			return 0, c.opError("read", rpc.ErrClosed)
		case len(p) == 0:
			return 0, nil
		case n > 0:
			return c.in.read(p[:min(int64(len(p)), n)]), nil
		case c.in.atEOF():
			return 0, io.EOF
		case c.broken != nil:
			return 0, c.opError("read", c.broken)
		}
		if err := c.reader.Park(c.t.env.Background()); err != nil {
			return 0, c.opError("read", err)
		}
	}
}

// Write implements rpc.Conn. It blocks while the send buffer is full.
func (c *Conn) Write(p []byte) (int, error) {
	c.t.env.Now()
	done := 0
	for {
		switch {
		case c.closed:
			return done, c.opError("write", rpc.ErrClosed)
		case c.broken != nil:
			return done, c.opError("write", c.broken)
		case done == len(p):
			return done, nil
		}
		if n := c.out.writableBytes(len(p) - done); n > 0 {
			c.out.write(p[done : done+n])
			done += n
			continue
		}
		c.blocked = true
		err := c.writer.Park(c.t.env.Background())
		c.blocked = false
		c.out.stream.WatchAcks(false)
		if err != nil {
			return done, c.opError("write", err)
		}
	}
}

// Close implements rpc.Conn. Buffered data continues to be sent for at most Options.Linger.
func (c *Conn) Close() error {
	c.t.env.Now()
	if c.closed || !c.t.alive() {
		return nil
	}
	c.closed, c.closedAt = true, c.t.net.sched.Now()
	c.t.removeConn(c)
	c.t.net.recordEvent(Event{Kind: Close, Conn: c.number, From: c.t.node, To: c.remote.t.node})
	if c.broken == nil {
		c.out.sendFIN()
	}
	c.wakeReaderAndWriter()
	return nil
}

func (c *Conn) wakeReaderAndWriter() {
	c.reader.Unpark()
	c.writer.Unpark()
}

// wakeWriter wakes a blocked Write so that it rechecks the send buffer.
func (c *Conn) wakeWriter() {
	if c.blocked {
		c.writer.Unpark()
	}
}

func (c *Conn) opError(op string, err error) error {
	return fmt.Errorf("%s, connection of %s to %s: %w", op, c.t.node, c.peer.Short(), err)
}

// acceptsPackets reports whether this end accepts incoming packets. If the host is up but the connection no
// longer exists there, it responds with a reset.
func (c *Conn) acceptsPackets() bool {
	current := c.t.net.transports[c.t.node]
	switch {
	case !c.passesNAT():
		return false
	case !current.alive():
		if current.refuses {
			c.sendReset()
		}
		return false
	case !c.t.alive() || c.broken != nil || (c.t.closed && !c.closed):
		c.sendReset()
		return false
	case c.closed && !c.remote.closed:
		c.sendReset()
		return false
	}
	return true
}

// sendReset sends a TCP reset to the remote end, unless the connection has lost its NAT mapping.
func (c *Conn) sendReset() {
	if !c.mapping.valid(c.t.net.sched.Now()) {
		return
	}
	c.t.net.sendPacket(c.t.node, c.remote.t.node, emptyPacketBytes, c.remote.handleReset)
}

// handleReset marks the connection as broken when a reset arrives.
func (c *Conn) handleReset() {
	if !c.t.alive() || c.broken != nil {
		return
	}
	c.broken = ErrReset
	c.out.stream.HaltSender()
	c.t.net.recordEvent(Event{Kind: Reset, Conn: c.number, From: c.t.node, To: c.remote.t.node})
	c.wakeReaderAndWriter()
}
