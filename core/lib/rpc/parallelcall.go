package rpc

import (
	"context"
	"slices"

	"granary/core/lib/codec"
	"granary/core/rt"
)

// CallParallel makes several calls to one peer concurrently, spread over its open parallel connections. It passes each
// response to take in arrival order, until all have arrived or take reports enough. The remaining calls are then
// dropped without being cancelled, so their handlers should return soon, for example with ErrUnanswered.
//
// conns returns how many connections to use at most, and is asked again whenever all of them have a backlog. Missing
// ones are opened in the background.
//
// Errors: the first *Error or error from take; ErrUnsent if no parallel connection is open, a message is
// too large for one, or too many calls are in progress (ErrOverloaded). After an error, all other calls are cancelled.
func (m Method[Req, Resp]) CallParallel(ctx context.Context, ep *Endpoint, to rt.NodeID, conns func() int, reqs []*Req,
	take func(i int, resp *Resp) (enough bool, err error)) error {
	start := ep.env.Now()
	w := &parallelCall{ep: ep, info: m.info, waiter: ep.env.NewWaiter(), streams: make([]*stream, len(reqs))}
	ep.lock.Lock()
	w.peer = ep.getOrCreatePeer(to)
	ep.lock.Unlock()
	defer w.peer.parallelCalls.Add(-int64(len(reqs)))
	if w.peer.parallelCalls.Add(int64(len(reqs))) > parallelCallsMax {
		return w.abortWithError(ErrOverloaded)
	}

	err := w.sendRequests(ctx, conns, func(i int) ([]byte, error) { return codec.Marshal(reqs[i]) })
	if err == nil {
		err = w.gatherResponses(ctx, func(i int, msg []byte) (bool, error) {
			resp := new(Resp)
			if err := codec.UnmarshalEnvelope(msg, resp); err != nil {
				return false, &Error{Method: m.info.name, Peer: to, Kind: ErrUnknown, Cause: err}
			}
			return take(i, resp)
		})
	}
	if err != nil {
		w.cancelPending()
	} else {
		w.detachPending()
	}
	ep.counters.recordCall(ep, m.info, to, start, err)
	return err
}

// parallelCall tracks the calls of one CallParallel. A single task waits for all of them.
type parallelCall struct {
	ep          *Endpoint
	info        *methodInfo
	peer        *peer
	waiter      rt.Waiter // shared by all streams
	streams     []*stream // indexed by call; nil if unsent or answered
	pending     int       // number of non-nil streams
	anyAnswered bool      // at least one response has arrived
}

// sendRequests sends every request, using msg to encode each. The connections take turns, but one with a backlog is
// skipped, since it may be recovering from a loss.
func (c *parallelCall) sendRequests(ctx context.Context, conns func() int, msg func(i int) ([]byte, error)) error {
	var lanes []*conn
	for i := range c.streams {
		m, err := msg(i)
		if err == nil && len(m) > parallelMessageMax {
			err = ErrTooLarge
		}
		if err != nil {
			return c.abortWithError(err)
		}

		hasSpace := func(lane *conn) bool {
			lane.lock.Lock()
			defer lane.lock.Unlock()
			return lane.hasQueueSpace(len(m))
		}
		next := slices.IndexFunc(lanes, hasSpace)
		if next < 0 {
			open, _ := c.ep.EnsureParallelConns(c.peer.id, conns())
			lanes = c.ep.parallelConnsByLoad(c.peer, open)
			if len(lanes) == 0 {
				return c.abortWithError(errNoParallel)
			}
			next = max(0, slices.IndexFunc(lanes, hasSpace))
		}
		st := lanes[next].newStream()
		lanes = append(slices.Delete(lanes, next, next+1), st.c)

		st.sendWaiter = c.waiter
		if _, err := st.c.openStream(ctx, st, outgoingCall{info: c.info, msg: m}); err != nil {
			return c.abortWithError(err)
		}
		c.streams[i] = st
		c.pending++
	}
	return nil
}

// gatherResponses passes responses to take until all have arrived or take reports enough. It fails as soon as
// any of the connections fails.
func (c *parallelCall) gatherResponses(ctx context.Context, take func(i int, msg []byte) (bool, error)) error {
	for c.pending > 0 {
		before := c.pending
		for i, st := range c.streams {
			if st == nil {
				continue
			}
			answered, err := st.pollResponse()
			switch {
			case err != nil:
				return c.abortWithError(err)
			case !answered:
				continue
			}

			c.streams[i], c.anyAnswered = nil, true
			c.pending--
			if err := c.ep.responseError(c.info, c.peer, st); err != nil {
				return err
			}
			if err := st.c.awaitDownlinkForMessage(ctx, len(st.msg)); err != nil {
				return c.abortWithError(err)
			}
			if enough, err := take(i, st.msg); enough || err != nil {
				return err
			}
		}

		if c.pending == before {
			if err := c.waiter.Park(ctx); err != nil {
				return c.abortWithError(err)
			}
		}
	}
	return nil
}

// pollResponse reports whether the response is complete, or returns the error that prevents its completion.
func (st *stream) pollResponse() (answered bool, err error) {
	st.c.lock.Lock()
	defer st.c.lock.Unlock()
	if st.answered {
		return true, nil
	}
	return false, st.recvErr
}

// abortWithError cancels the pending calls and returns the *Error for the whole operation.
func (c *parallelCall) abortWithError(cause error) error {
	return c.ep.callError(c.info, c.peer, c.cancelPending(), cause)
}

// cancelPending cancels the unanswered calls. It returns ErrUnknown if the peer may have executed any call,
// and ErrUnsent otherwise.
func (c *parallelCall) cancelPending() (kind error) {
	kind = ErrUnsent
	if c.anyAnswered {
		kind = ErrUnknown
	}
	for i, st := range c.streams {
		if st != nil {
			if st.c.cancelCall(st) == ErrUnknown {
				kind = ErrUnknown
			}
			c.streams[i] = nil
		}
	}
	c.pending = 0
	return kind
}

// detachPending stops waiting for the unanswered calls without notifying the peer. Late responses are
// discarded.
func (c *parallelCall) detachPending() {
	for _, st := range c.streams {
		if st != nil {
			st.c.lock.Lock()
			st.c.unlockAndCloseIf(st.c.removeStream(st))
		}
	}
}
