package rpc

import (
	"context"

	"granary/core/lib/codec"
	"granary/core/rt"
)

// CallWide makes calls to one peer in parallel, each on a lane of its own as far as there are free ones. It
// passes every answer to take, in order of arrival, until all have arrived or take returns enough. The
// remaining calls are then forgotten, not cancelled, so their handlers should end soon, for example with
// ErrUnanswered. It does not wait for lanes to be opened.
//
// Errors: the first one, an *Error or that of take; ErrUnsent if there is no lane or a message is too long
// for one. All other calls are cancelled then.
func (m Method[Req, Resp]) CallWide(ctx context.Context, ep *Endpoint, to rt.NodeID, reqs []*Req,
	take func(i int, resp *Resp) (enough bool, err error)) error {
	start := ep.env.Now()
	w := &wideCall{ep: ep, info: m.info, waiter: ep.env.NewWaiter(), streams: make([]*stream, len(reqs))}
	err := w.open(ctx, to, func(i int) ([]byte, error) { return codec.Marshal(reqs[i]) })
	if err == nil {
		err = w.gather(ctx, func(i int, msg []byte) (bool, error) {
			resp := new(Resp)
			if err := codec.Unmarshal(msg, resp); err != nil {
				return false, &Error{Method: m.info.name, Peer: to, Kind: ErrUnknown, Cause: err}
			}
			return take(i, resp)
		})
	}
	if err != nil {
		w.abandon()
	} else {
		w.forget()
	}
	ep.tally.called(ep, m.info, start, err)
	return err
}

// wideCall has the calls of a CallWide. One task waits for all of them.
type wideCall struct {
	ep      *Endpoint
	info    *methodInfo
	peer    *peer
	waiter  rt.Waiter // of every stream
	streams []*stream // by call; nil: not sent, or answered
	left    int       // streams that are not nil
	acted   bool      // an answer has arrived
}

// open sends every call; msg encodes one.
func (w *wideCall) open(ctx context.Context, to rt.NodeID, msg func(i int) ([]byte, error)) error {
	var lanes []*conn
	if w.peer, lanes = w.ep.leastBusy(to); len(lanes) == 0 {
		return w.failed(errNoParallel)
	}
	for i := range w.streams {
		m, err := msg(i)
		if err == nil && len(m) > parallelMessageMax {
			err = ErrTooLarge
		}
		if err != nil {
			return w.failed(err)
		}
		st := lanes[i%len(lanes)].newStream()
		st.sendW = w.waiter
		if _, err := st.c.open(ctx, st, outgoing{info: w.info, msg: m}); err != nil {
			return w.failed(err)
		}
		w.streams[i] = st
		w.left++
	}
	return nil
}

// gather passes answers to take until all have arrived or take returns enough. If a lane dies, it fails at
// once.
func (w *wideCall) gather(ctx context.Context, take func(i int, msg []byte) (bool, error)) error {
	for w.left > 0 {
		before := w.left
		for i, st := range w.streams {
			if st == nil {
				continue
			}
			over, err := st.outcome()
			switch {
			case err != nil:
				return w.failed(err)
			case !over:
				continue
			}
			w.streams[i], w.acted = nil, true
			w.left--
			if err := w.ep.verdict(w.info, w.peer, st); err != nil {
				return err
			}
			if enough, err := take(i, st.msg); enough || err != nil {
				return err
			}
		}
		if w.left == before {
			if err := w.waiter.Park(ctx); err != nil {
				return w.failed(err)
			}
		}
	}
	return nil
}

// outcome reports whether the answer is complete, or why it will never be.
func (st *stream) outcome() (answered bool, err error) {
	st.c.lock.Lock()
	defer st.c.lock.Unlock()
	if st.answered {
		return true, nil
	}
	return false, st.noRecv
}

// failed ends the calls and returns their error.
func (w *wideCall) failed(cause error) error { return w.ep.failed(w.info, w.peer, w.abandon(), cause) }

// abandon cancels the calls without an answer, and returns the kind of error for all of them together.
func (w *wideCall) abandon() (kind error) {
	kind = ErrUnsent
	if w.acted {
		kind = ErrUnknown
	}
	for i, st := range w.streams {
		if st != nil {
			if st.c.abandon(st) == ErrUnknown {
				kind = ErrUnknown
			}
			w.streams[i] = nil
		}
	}
	w.left = 0
	return kind
}

// forget stops waiting for the calls without an answer, without telling the peer. Late answers are dropped.
func (w *wideCall) forget() {
	for i, st := range w.streams {
		if st == nil {
			continue
		}
		st.c.lock.Lock()
		done := st.c.dead == nil && st.c.forget(st)
		st.c.lock.Unlock()
		st.c.settle(nil, done)
		w.streams[i] = nil
	}
	w.left = 0
}
