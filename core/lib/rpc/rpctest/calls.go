package rpctest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

// testMessage is the request and response type of all test methods.
type testMessage struct {
	N    int    `cbor:"1,keyasint"`
	Data []byte `cbor:"2,keyasint"`
}

var (
	methodEcho    = rpc.NewMethod[testMessage, testMessage]("rpctest.echo", rpc.Meta)
	methodBulk    = rpc.NewMethod[testMessage, testMessage]("rpctest.bulk", rpc.Bulk)
	methodMissing = rpc.NewMethod[testMessage, testMessage]("rpctest.missing", rpc.Meta)
	methodFail    = rpc.NewMethod[testMessage, testMessage]("rpctest.fail", rpc.Meta)
	methodWait    = rpc.NewMethod[testMessage, testMessage]("rpctest.wait", rpc.Meta)
)

// errRegistered has a wire code; errUnregistered does not.
var (
	errRegistered   = rpc.RegisterError("rpctest.known", errors.New("a known error"))
	errUnregistered = errors.New("an unregistered error")
)

func echo(_ context.Context, _ rt.NodeID, req *testMessage) (*testMessage, error) { return req, nil }

// The values of testMessage.N that select the behavior of failingHandler.
const (
	replyNil = iota
	failRegistered
	failUnregistered
	failByPanic
	replyTooLarge
)

func failingHandler(_ context.Context, _ rt.NodeID, req *testMessage) (*testMessage, error) {
	switch req.N {
	case replyNil:
		return nil, nil
	case failRegistered:
		return nil, fmt.Errorf("row 7: %w", errRegistered)
	case failUnregistered:
		return nil, errUnregistered
	case failByPanic:
		panic(rt.InjectedPanic("the handler's own fault"))
	}
	return &testMessage{Data: make([]byte, rpc.MessageMax)}, nil
}

func testEcho(e *testEnv) {
	from := rt.NewFuture[rt.NodeID](e.rt())
	p := e.newPair(func(p *endpointPair) {
		rpc.Handle(p.b, methodEcho, func(ctx context.Context, id rt.NodeID, req *testMessage) (*testMessage, error) {
			from.Set(id, nil)
			return echo(ctx, id, req)
		})
	}, nil)

	// Unknown fields are rejected in a request, and ignored in a response.
	otherVersion := rpc.NewMethod[map[int]int, struct{}](methodEcho.Name(), rpc.Meta)
	if _, err := otherVersion.Call(e.ctx(), p.a, p.idb, &map[int]int{9: 1}); !errors.Is(err, rpc.ErrMalformed) {
		e.Errorf("request with an unknown field: %v", err)
	}
	if _, err := otherVersion.Call(e.ctx(), p.a, p.idb, &map[int]int{1: 1}); err != nil {
		e.Errorf("response with unknown fields: %v", err)
	}

	resp, err := methodEcho.Call(e.ctx(), p.a, p.idb, &testMessage{N: 5, Data: []byte("granary")})
	if err != nil || resp.N != 5 || string(resp.Data) != "granary" {
		e.Errorf("Call = %+v, %v", resp, err)
	}
	if id, err := from.Get(e.ctx()); err != nil || id != p.ida {
		e.Errorf("the handler saw %v, want %v", id, p.ida)
	}
	if !p.a.Connected(p.idb) || p.b.Connected(p.ida) {
		e.Errorf("connected: %t and %t, want true and false", p.a.Connected(p.idb), p.b.Connected(p.ida))
	}
	e.closePair(p)
}

func testConcurrentCalls(e *testEnv) {
	p := e.newPair(func(p *endpointPair) {
		for _, ep := range []*rpc.Endpoint{p.a, p.b} {
			rpc.Handle(ep, methodEcho, echo)
			rpc.Handle(ep, methodBulk, echo)
		}
	}, nil)

	var fs []func()
	for i := range 120 {
		fs = append(fs, func() {
			ep, to := p.a, p.idb
			if i%2 == 1 {
				ep, to = p.b, p.ida
			}

			m := methodEcho
			if i%3 == 0 {
				m = methodBulk
			}

			data := testData(i, i*i*i%300_000)
			if i == 60 {
				data = testData(i, 3<<20)
			}

			resp, err := m.Call(e.ctx(), ep, to, &testMessage{N: i, Data: data})
			if err != nil || resp.N != i || !bytes.Equal(resp.Data, data) {
				e.Errorf("call %d of %d bytes: %v", i, len(data), err)
			}
		})
	}
	e.runConcurrently(fs...)
	e.closePair(p)
}

func testCallErrors(e *testEnv) {
	p := e.newPair(func(p *endpointPair) { rpc.Handle(p.b, methodFail, failingHandler) }, nil)
	call := func(n int) error {
		_, err := methodFail.Call(e.ctx(), p.a, p.idb, &testMessage{N: n})
		return err
	}

	want := func(what string, err error, is ...error) {
		for _, kind := range is {
			if !errors.Is(err, kind) {
				e.Errorf("%s: %v, want it to be %q", what, err, kind)
			}
		}
		if err != nil && errors.Is(err, rpc.ErrUnsent) && errors.Is(err, rpc.ErrUnknown) {
			e.Errorf("%s: both sent and not sent: %v", what, err)
		}
	}

	if err := call(replyNil); err != nil {
		e.Errorf("a nil answer: %v", err)
	}
	want("registered", call(failRegistered), rpc.ErrRemote, errRegistered)
	if err := call(failUnregistered); errors.Is(err, errUnregistered) || !errors.Is(err, rpc.ErrRemote) {
		e.Errorf("unregistered: %v", err)
	}

	want("panic", call(failByPanic), rpc.ErrRemote, rpc.ErrInternal)
	want("answer too large", call(replyTooLarge), rpc.ErrRemote, rpc.ErrTooLarge)
	_, err := methodMissing.Call(e.ctx(), p.a, p.idb, &testMessage{})
	want("missing", err, rpc.ErrUnknownMethod, rpc.ErrUnsent)
	_, err = methodEcho.Call(e.ctx(), p.a, p.idb, &testMessage{Data: make([]byte, rpc.MessageMax)})
	want("question too large", err, rpc.ErrTooLarge, rpc.ErrUnsent)
	_, err = methodEcho.Call(e.ctx(), p.a, rt.NodeID{9}, &testMessage{})
	want("unknown peer", err, rpc.ErrUnknownPeer, rpc.ErrUnsent)
	p.permit.Store(false)
	want("refused", call(replyNil), rpc.ErrRefused, rpc.ErrUnsent)
	p.permit.Store(true)
	if err := call(replyNil); err != nil {
		e.Errorf("after all that: %v", err)
	}

	ctx, cancel := e.rt().WithCancel(e.ctx())
	cancel()
	_, err = methodFail.Call(ctx, p.a, p.idb, &testMessage{})
	want("ended context", err, rpc.ErrUnsent, context.Canceled)
	e.closePair(p)
	_, err = methodFail.Call(e.ctx(), p.a, p.idb, &testMessage{})
	want("closed endpoint", err, rpc.ErrUnsent, rpc.ErrClosed)
}

func testLocalCall(e *testEnv) {
	for _, encode := range []bool{false, true} {
		w := e.w.Nodes[0]
		cfg := rpc.DefaultConfig()
		cfg.Clock, cfg.EncodeSelf = &fakeClock{}, encode
		ep := rpc.New(w.Env, w.Transport, cfg)
		rpc.Handle(ep, methodFail, failingHandler)
		rpc.HandleBody(ep, methodBulk,
			func(_ context.Context, _ rt.NodeID, req *testMessage, r io.Reader) (*testMessage, rpc.Body, error) {
				all, err := io.ReadAll(r)
				return req, rpc.BytesBody(all), err
			})

		req := &testMessage{N: failByPanic}
		if _, err := methodFail.Call(e.ctx(), ep, ep.Self(), req); !errors.Is(err, rpc.ErrInternal) {
			e.Errorf("encode %t: panic: %v", encode, err)
		}
		_, err := methodFail.Call(e.ctx(), ep, ep.Self(), &testMessage{N: failRegistered})
		if !errors.Is(err, errRegistered) {
			e.Errorf("encode %t: error: %v", encode, err)
		}
		if _, err := methodMissing.Call(e.ctx(), ep, ep.Self(), req); !errors.Is(err, rpc.ErrUnknownMethod) {
			e.Errorf("encode %t: missing: %v", encode, err)
		}

		resp, r, err := methodBulk.CallBody(e.ctx(), ep, ep.Self(), req, rpc.BytesBody(testData(1, 1000)))
		if err != nil {
			e.Errorf("encode %t: %v", encode, err)
			return
		}

		got, err := io.ReadAll(r)
		r.Close()
		if err != nil || !bytes.Equal(got, testData(1, 1000)) {
			e.Errorf("encode %t: body of %d bytes, %v", encode, len(got), err)
		}
		if (resp == req) == encode {
			e.Errorf("encode %t: the handler's message is shared: %t", encode, resp == req)
		}
		if rtt := ep.Estimate(ep.Self()).RTT; rtt.Mean != 0 {
			e.Errorf("round trip to itself: %v", rtt)
		}
	}
}

func testEnvelope(e *testEnv) {
	p := e.newPair(func(p *endpointPair) {
		rpc.Handle(p.b, methodEcho, func(_ context.Context, _ rt.NodeID, req *testMessage) (*testMessage, error) {
			if clock, layout := p.clocks[1].Last(), p.seen[1].Load(); clock < 5000 || layout != 7 {
				e.Errorf("the handler ran before the envelope was merged: clock %d, layout %d", clock, layout)
			}
			return req, nil
		})
	}, nil)
	p.clocks[0].last.Store(5000)
	if _, err := methodEcho.Call(e.ctx(), p.a, p.idb, &testMessage{}); err != nil {
		e.Errorf("Call: %v", err)
	}
	if got := p.clocks[1].Last(); got != 5000 {
		e.Errorf("the callee's clock is at %d, want 5000", got)
	}

	p.clocks[1].last.Store(9000)
	if _, err := methodEcho.Call(e.ctx(), p.a, p.idb, &testMessage{}); err != nil {
		e.Errorf("Call: %v", err)
	}
	if got := p.clocks[0].Last(); got != 9000 {
		e.Errorf("the caller's clock is at %d, want 9000", got)
	}
	if level, ok := p.a.FeatureLevel(p.idb); level != 11 || !ok {
		e.Errorf("feature level of the peer: %d, %t, want 11", level, ok)
	}
	if a, b := p.seen[0].Load(), p.seen[1].Load(); a != 8 || b != 7 {
		e.Errorf("layouts seen: %d and %d, want 8 and 7", a, b)
	}
	e.closePair(p)
}

func testRequestLimit(e *testEnv) { checkOverload(e, 0, func(c *rpc.Config) { c.RequestsMax = 3 }) }

func testPeerMemoryLimit(e *testEnv) {
	checkOverload(e, 2<<20-10_000, func(c *rpc.Config) { c.InboundMaxBytes = 8 << 20 })
}

// checkOverload verifies that with three requests of the given size in progress, a fourth is rejected as
// overloaded.
func checkOverload(e *testEnv, size int, limit func(*rpc.Config)) {
	gate := rt.NewFuture[int](e.rt())
	entered := rt.NewQueue[int](e.rt(), 10)
	p := e.newPair(func(p *endpointPair) {
		rpc.Handle(p.b, methodEcho, echo)
		rpc.Handle(p.b, methodWait, func(ctx context.Context, _ rt.NodeID, req *testMessage) (*testMessage, error) {
			entered.TryPut(req.N)
			_, err := gate.Get(ctx)
			return req, err
		})
	}, limit)

	wait := func() {
		if _, err := methodWait.Call(e.ctx(), p.a, p.idb, &testMessage{Data: testData(1, size)}); err != nil {
			e.Errorf("a waiting call: %v", err)
		}
	}

	e.runConcurrently(wait, wait, wait, func() {
		for range 3 {
			entered.Get(e.ctx())
		}
		_, err := methodEcho.Call(e.ctx(), p.a, p.idb, &testMessage{Data: testData(1, 100_000)})
		if !errors.Is(err, rpc.ErrOverloaded) || !errors.Is(err, rpc.ErrUnsent) {
			e.Errorf("a fourth request: %v, want ErrOverloaded", err)
		}
		gate.Set(1, nil)
	})

	if _, err := methodEcho.Call(e.ctx(), p.a, p.idb, &testMessage{}); err != nil {
		e.Errorf("afterwards: %v", err)
	}
	e.closePair(p)
}

// newBlockingPair returns endpoints where node 1's handler for methodWait blocks until its context is done.
// entered receives the handler's remaining time, and left the context's error.
func (e *testEnv) newBlockingPair() (p *endpointPair, entered *rt.Future[time.Duration], left *rt.Future[error]) {
	entered, left = rt.NewFuture[time.Duration](e.rt()), rt.NewFuture[error](e.rt())
	b := e.w.Nodes[1].Env
	p = e.newPair(func(p *endpointPair) {
		rpc.Handle(p.b, methodEcho, echo)
		rpc.Handle(p.b, methodWait, func(ctx context.Context, _ rt.NodeID, _ *testMessage) (*testMessage, error) {
			d, _ := b.Remaining(ctx)
			entered.Set(d, nil)
			err := b.NewWaiter().Park(ctx)
			left.Set(err, nil)
			return nil, err
		})
	}, nil)
	return p, entered, left
}

func testDeadline(e *testEnv) {
	p, entered, left := e.newBlockingPair()
	const limit = 400 * time.Millisecond
	if _, err := methodEcho.Call(e.ctx(), p.a, p.idb, &testMessage{}); err != nil {
		e.Errorf("echo: %v", err)
	}

	ctx, cancel := e.rt().WithTimeout(e.ctx(), limit)
	defer cancel()
	_, err := methodWait.Call(ctx, p.a, p.idb, &testMessage{})
	if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, rpc.ErrUnsent) {
		e.Errorf("Call = %v, want it sent, and its deadline exceeded", err)
	}
	if d, err := entered.Get(e.ctx()); err != nil || d <= 0 || d > limit {
		e.Errorf("the handler had %v left, want at most %v", d, limit)
	}
	if why, _ := left.Get(e.ctx()); why == nil {
		e.Errorf("the handler's context did not end")
	}
	e.closePair(p)
}

func testCancellation(e *testEnv) {
	p, entered, left := e.newBlockingPair()
	ctx, cancel := e.rt().WithCancel(e.ctx())
	e.runConcurrently(
		func() {
			_, err := methodWait.Call(ctx, p.a, p.idb, &testMessage{})
			if !errors.Is(err, rpc.ErrUnknown) || !errors.Is(err, context.Canceled) {
				e.Errorf("Call = %v, want ErrUnknown and Canceled", err)
			}
		},
		func() {
			entered.Get(e.ctx())
			cancel()
		},
	)
	if why, _ := left.Get(e.ctx()); !errors.Is(why, context.Canceled) {
		e.Errorf("the handler's context: %v, want Canceled", why)
	}

	if _, err := methodEcho.Call(e.ctx(), p.a, p.idb, &testMessage{}); err != nil {
		e.Errorf("the connection after it: %v", err)
	}
	e.closePair(p)
}
