package nat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

const (
	// headStart is how long a direct dial may remain unanswered, in addition to four round trips, before an
	// indirect path is tried. It allows for one lost SYN.
	headStart = time.Second
	// pollInterval is how often a waiting dial checks whether an indirect path has appeared or vanished.
	pollInterval = 250 * time.Millisecond
	// retryInterval is the minimum interval between the indirect attempts of one dial.
	retryInterval = time.Second
)

// Dial connects to a member by the best path that works: direct, reversed or relayed. A node that is joining,
// and any peer that is not a member, are only dialled directly.
func (t *Transport) Dial(ctx context.Context, to rpc.Target) (rpc.Conn, error) {
	path, _ := t.endpoint.PathTo(to.Peer)
	switch {
	case to.As != nil || !t.isMember(to.Peer) || (to.Parallel && path.Kind != rpc.Reversed):
		return t.Transport.Dial(ctx, to)
	case to.Parallel:
		return t.dialReversed(ctx, to)
	}
	ctx, cancel := t.env.WithCancel(ctx)
	defer cancel()
	r := &dialRace{t: t, ctx: ctx, to: to, results: rt.NewQueue[dialResult](t.env, attemptsMax)}
	r.run()
	return r.finish()
}

// hasIndirectPath reports whether a reversed or relayed connection to peer is worth trying.
func (t *Transport) hasIndirectPath(peer rt.NodeID) bool {
	return t.canReverse(peer) || t.mayUseRelay(peer)
}

// attemptsMax is the maximum number of concurrent attempts in a race: two direct ones and an indirect one.
const attemptsMax = 3

// dialRace runs direct and indirect attempts to connect to a peer. The first connection wins.
//
// Source: Happy Eyeballs (RFC 8305).
type dialRace struct {
	t       *Transport
	ctx     context.Context
	to      rpc.Target
	results *rt.Queue[dialResult]

	pending                int // attempts in progress
	indirectPending        bool
	winner                 rpc.Conn
	directErr, indirectErr error
}

type dialResult struct {
	direct bool
	conn   rpc.Conn
	err    error
}

// run returns when an attempt has succeeded, all have failed, or the context is done.
func (r *dialRace) run() {
	t := r.t
	peer := r.to.Peer
	began := r.t.env.Now()
	r.startAttempt(true, t.Transport.Dial)
	for !t.hasIndirectPath(peer) {
		if r.wait(pollInterval) {
			return
		}
	}

	if t.env.Now()-began >= headStart {
		// The peer was down or cut off when the first attempt began, so its silence proves nothing.
		r.startAttempt(true, t.Transport.Dial)
	}
	if r.wait(t.headStartFor(peer)) && (r.winner != nil || r.ctx.Err() != nil) {
		return
	}

	for {
		if !r.indirectPending && t.hasIndirectPath(peer) {
			r.indirectPending = true
			r.startAttempt(false, t.dialIndirect)
		}
		if r.wait(retryInterval) {
			return
		}
	}
}

// headStartFor returns how long to wait for a direct connection to a peer before trying other paths as well.
func (t *Transport) headStartFor(peer rt.NodeID) time.Duration {
	rtt := t.endpoint.Estimate(peer).RTT
	t.lock.Lock()
	defer t.lock.Unlock()
	if t.peerOf(peer).undiallable {
		return 0
	}
	return headStart + min(4*rtt.Mean, headStart)
}

func (t *Transport) dialIndirect(ctx context.Context, to rpc.Target) (rpc.Conn, error) {
	t.setUndiallable(to.Peer, true)
	if t.canReverse(to.Peer) {
		return t.dialReversed(ctx, to)
	}
	return t.dialRelayed(ctx, to)
}

func (t *Transport) setUndiallable(peer rt.NodeID, undiallable bool) {
	t.lock.Lock()
	defer t.lock.Unlock()
	p := t.peerOf(peer)
	p.undiallable = undiallable
	if !undiallable {
		p.probes, p.probeAt = 0, 0
	}
}

func (r *dialRace) startAttempt(direct bool, dial func(context.Context, rpc.Target) (rpc.Conn, error)) {
	r.pending++
	r.t.group.Go("nat.dial", func(context.Context) error {
		conn, err := dial(r.ctx, r.to)
		if !r.results.TryPut(dialResult{direct, conn, err}) && err == nil {
			conn.Close() // the race is over
		}
		return nil
	})
}

// wait collects results for at most d, and reports whether there is nothing left to wait for.
func (r *dialRace) wait(d time.Duration) (done bool) {
	for end := r.t.env.Now() + d; r.pending > 0 && r.winner == nil; {
		result, err := r.results.GetFor(r.ctx, end-r.t.env.Now())
		if err != nil {
			return !errors.Is(err, rt.ErrTimeout)
		}
		r.pending--
		switch {
		case result.err == nil:
			r.winner = result.conn
			r.t.setUndiallable(r.to.Peer, !result.direct)
		case result.direct:
			r.directErr = result.err
		default:
			r.indirectErr, r.indirectPending = result.err, false
		}
	}
	return true
}

// finish closes the connections that lost the race, and returns its outcome.
func (r *dialRace) finish() (rpc.Conn, error) {
	r.results.Close()
	for late, ok := r.results.TryGet(); ok; late, ok = r.results.TryGet() {
		if late.err == nil {
			late.conn.Close()
		}
	}
	if r.winner != nil {
		return r.winner, nil
	}
	err := cmp.Or(r.directErr, r.ctx.Err())
	if r.indirectErr != nil {
		err = fmt.Errorf("%w; indirectly: %w", err, r.indirectErr)
	}
	return nil, err
}
