package net

import (
	"context"
	"fmt"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/sim/sched"
)

// dialAttempt is a connection attempt. It consists of request/response rounds, each retransmitted until answered.
// Round 0 is the TCP handshake. Both sides verify the peer's key in the last round, which for the acceptor is
// half a round trip earlier than in TLS 1.3, so that Dial can report a rejection without extra delay.
type dialAttempt struct {
	t      *Transport
	target rpc.Target
	key    rt.NodeID // identity presented by the dialer
	host   string

	waiter    rt.Waiter
	returned  bool
	conn      *Conn
	err       error
	round     int
	tries     int
	sentAt    time.Duration // when this round's latest request was sent
	roundTrip time.Duration // measured in round 0, unless that round was retransmitted
	peer      *Transport    // the transport that answered in round 0
	timer     *sched.Timer
}

// Dial implements rpc.Transport. It retransmits until ctx is done, the target's timeout has passed, or
// Options.Tries packets have gone unanswered.
func (t *Transport) Dial(ctx context.Context, target rpc.Target) (rpc.Conn, error) {
	t.env.Now()
	d := &dialAttempt{t: t, target: target, key: t.self, waiter: t.env.NewWaiter()}
	if t.closed {
		return nil, d.dialError(rpc.ErrClosed, "this end is closed")
	}
	host, ok := t.net.resolveAddr(target.Addr)
	if !ok {
		return nil, d.dialError(rpc.ErrUnreachable, "no node has this address")
	}
	d.host = host
	if target.As != nil {
		d.key = NodeIDOf(*target.As)
	}
	start := t.net.sched.Now()
	d.sendRequest()
	err := d.await(ctx, target.ConnectTimeout(), func() bool { return d.round > 0 })
	if err == nil && d.round > 0 {
		err = d.await(ctx, target.ReportConnected(t.net.sched.Now()-start), func() bool { return false })
	}
	d.returned = true
	d.timer.Stop()
	switch {
	case d.conn != nil:
		return d.conn, nil
	case d.err != nil:
		return nil, d.err
	}
	return nil, err
}

// await blocks until the attempt has completed or isDone returns true, for at most the given time.
func (d *dialAttempt) await(ctx context.Context, timeout time.Duration, isDone func() bool) (err error) {
	ctx, cancel := d.t.env.WithTimeout(ctx, timeout)
	defer cancel()
	for err == nil && d.conn == nil && d.err == nil && !isDone() {
		err = d.waiter.Park(ctx)
	}
	return err
}

func (d *dialAttempt) dialError(kind error, reason string) error {
	return fmt.Errorf("dial %s at %s: %w: %s", d.target.Peer.Short(), d.target.Addr, kind, reason)
}

// errNotAdmitted is the error of a dial whose target has proved its identity, and then rejected the caller's key.
var errNotAdmitted = fmt.Errorf("%w: %w", rpc.ErrIdentity, rpc.ErrNotAdmitted)

// finished reports whether the attempt has completed or been abandoned.
func (d *dialAttempt) finished() bool {
	return d.returned || d.conn != nil || d.err != nil || !d.t.alive()
}

// sendRequest sends the current round's request and schedules its retransmission.
func (d *dialAttempt) sendRequest() {
	n := d.t.net
	if d.finished() {
		return
	}
	if d.tries == n.opts.Tries {
		d.complete(nil, d.dialError(rpc.ErrUnreachable, fmt.Sprintf("no answer to %d packets", d.tries)))
		return
	}
	d.sentAt = n.sched.Now()
	d.timer = n.sched.After(n.opts.DialTimeout<<d.tries, d.sendRequest)
	d.tries++
	size, round := emptyPacketBytes, d.round
	if round > 0 {
		size = clientHelloBytes
	}
	n.sendPacket(d.t.node, d.host, size, func() { d.handleRequest(round) })
}

// handleRequest processes a handshake request on the accepting side.
func (d *dialAttempt) handleRequest(round int) {
	n := d.t.net
	if topo := n.model.Topology(); !topo.CanDial(d.t.node, d.host) {
		return
	}
	p := n.transports[d.host]
	if p == nil || (!p.alive() && !p.refuses) || (round > 0 && p.env.Paused()) {
		return
	}
	var refusal error
	switch {
	case p.refuses, p.closed || (p != d.peer && round > 0):
		refusal = d.dialError(rpc.ErrUnreachable, "connection refused")
	case round < n.opts.TLSRounds:
	case p.self != d.target.Peer && !d.target.AnyPeer:
		refusal = d.dialError(rpc.ErrIdentity, "the node there is "+p.self.Short())
	case p.admit == nil || !p.admit(d.key):
		refusal = d.dialError(errNotAdmitted, d.key.Short())
	}
	size := emptyPacketBytes
	if round > 0 {
		size = serverHelloBytes
	}
	n.sendPacket(d.host, d.t.node, size, func() { d.handleResponse(round, p, refusal) })
}

// handleResponse processes a handshake response on the dialing side. Duplicates within a round are ignored.
func (d *dialAttempt) handleResponse(round int, p *Transport, refusal error) {
	if d.finished() || round != d.round {
		return
	}
	d.timer.Stop()
	if refusal != nil {
		d.complete(nil, refusal)
		return
	}
	if round == 0 {
		d.peer = p
		d.waiter.Unpark()
		if d.tries == 1 {
			d.roundTrip = d.t.net.sched.Now() - d.sentAt
		}
	}
	d.round, d.tries = round+1, 0
	switch {
	case d.round <= d.t.net.opts.TLSRounds:
		d.sendRequest()
	case d.t.closed:
		d.complete(nil, d.dialError(rpc.ErrClosed, "this end was closed meanwhile"))
	default:
		d.complete(d.t.net.newConnPair(d), nil)
	}
}

func (d *dialAttempt) complete(c *Conn, err error) {
	d.conn, d.err = c, err
	d.waiter.Unpark()
}
