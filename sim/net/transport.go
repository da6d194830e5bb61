package net

import (
	"context"
	"fmt"
	"slices"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/sim/sched"
)

// Transport is the network endpoint of one incarnation of a node. It implements rpc.Transport.
type Transport struct {
	net     *Net
	env     *sched.Env
	node    string
	addr    string
	self    rt.NodeID
	admit   func(rt.NodeID) bool
	conns   []*Conn // open connections, oldest first
	pending []*Conn // incoming connections waiting for Accept
	waiting []rt.Waiter
	closed  bool
	refuses bool // the process is dead but its host is up and answers with resets
}

var _ rpc.Transport = (*Transport)(nil)

// NewTransport connects a node of the topology to the network, under its address. A restarted node calls it
// again with its new Env. It fails if the node is not in the topology, or if it is running and already has a
// transport.
func (n *Net) NewTransport(env *sched.Env, node string, id rpc.Identity) (*Transport, error) {
	addr := n.Addr(node)
	if addr == "" {
		return nil, fmt.Errorf("transport of %q: no such node in topology %q", node, n.model.Topology().Name)
	}
	if old := n.transports[node]; old != nil && old.alive() && !old.closed {
		return nil, fmt.Errorf("transport of %q: the node is running and already has a transport", node)
	}
	t := &Transport{net: n, env: env, node: node, addr: addr, self: NodeIDOf(id)}
	n.transports[node] = t
	return t, nil
}

// ResetConns resets both ends of all connections between two nodes, like a firewall that has lost its state. The
// nodes can connect again at once.
func (n *Net) ResetConns(a, b string) {
	t := n.transports[a]
	if t == nil {
		return
	}
	for _, c := range t.conns {
		if c.remote.t.node == b {
			c.handleReset()
			c.remote.handleReset()
		}
	}
}

// MarkProcessKilled records that a dead node's host is still running, so that its connections are reset
// immediately and new connections are refused. Without this call, the host of a dead node drops all packets.
func (n *Net) MarkProcessKilled(node string) {
	t := n.transports[node]
	if t == nil || t.alive() {
		return
	}
	t.refuses = true
	for _, c := range t.conns {
		if !c.closed && c.broken == nil {
			c.out.stream.HaltSender()
			c.sendReset()
		}
	}
}

// MarkPoweredOff records that a dead node's host has lost power and drops all packets.
func (n *Net) MarkPoweredOff(node string) {
	if t := n.transports[node]; t != nil {
		t.refuses = false
	}
}

func (t *Transport) alive() bool { return !t.env.Dead() }

// Self returns the ID of the node that owns the transport.
func (t *Transport) Self() rt.NodeID { return t.self }

// Addr returns the address at which other nodes dial this node.
func (t *Transport) Addr() string { return t.addr }

// Admit sets the function that decides which peers may connect. Until it is called, all peers are rejected.
func (t *Transport) Admit(f func(peer rt.NodeID) bool) { t.admit = f }

// Accept blocks until an incoming connection has completed its handshake, ctx is done or the transport is
// closed.
func (t *Transport) Accept(ctx context.Context) (rpc.Conn, error) {
	t.env.Now()
	for len(t.pending) == 0 {
		if t.closed {
			return nil, fmt.Errorf("accept at %s: %w", t.addr, rpc.ErrClosed)
		}
		w := t.env.NewWaiter()
		t.waiting = append(t.waiting, w)
		err := w.Park(ctx)
		t.waiting = slices.DeleteFunc(t.waiting, func(o rt.Waiter) bool { return o == w })
		if err != nil {
			t.wakeAccept() // pass on a wakeup that this call may have consumed
			return nil, err
		}
	}
	c := t.pending[0]
	t.pending = t.pending[1:]
	t.wakeAccept()
	return c, nil
}

func (t *Transport) wakeAccept() {
	if len(t.waiting) > 0 && (len(t.pending) > 0 || t.closed) {
		t.waiting[0].Unpark()
	}
}

// enqueueAccepted queues an incoming connection for Accept. It returns false if the backlog is full.
func (t *Transport) enqueueAccepted(c *Conn) bool {
	if len(t.pending) >= t.net.opts.Backlog {
		return false
	}
	t.conns = append(t.conns, c)
	t.pending = append(t.pending, c)
	t.wakeAccept()
	return true
}

func (t *Transport) removeConn(c *Conn) {
	is := func(o *Conn) bool { return o == c }
	t.conns, t.pending = slices.DeleteFunc(t.conns, is), slices.DeleteFunc(t.pending, is)
}

// Close closes all connections of the transport, makes Accept fail and refuses new connections.
func (t *Transport) Close() error {
	t.env.Now()
	if t.closed || !t.alive() {
		return nil
	}
	t.closed = true
	for len(t.conns) > 0 {
		t.conns[0].Close()
	}
	for _, w := range t.waiting {
		w.Unpark()
	}
	return nil
}
