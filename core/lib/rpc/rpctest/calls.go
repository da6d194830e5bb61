package rpctest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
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
	e.startPair(pairOptions{onEcho: func(id rt.NodeID, _ *testMessage) { from.Set(id, nil) }})

	// Unknown fields are rejected in a request, and ignored in a response.
	otherVersion := rpc.NewMethod[map[int]int, struct{}](methodEcho.Name(), rpc.Meta)
	_, err := otherVersion.Call(e.ctx(), e.a, e.idb, &map[int]int{9: 1})
	e.wantError("request with an unknown field", err, rpc.ErrMalformed)
	_, err = otherVersion.Call(e.ctx(), e.a, e.idb, &map[int]int{1: 1})
	e.wantSuccess("response with unknown fields", err)

	resp, err := methodEcho.Call(e.ctx(), e.a, e.idb, &testMessage{N: 5, Data: []byte("granary")})
	if err != nil || resp.N != 5 || string(resp.Data) != "granary" {
		e.Errorf("Call = %+v, %v", resp, err)
	}
	if id, err := from.Get(e.ctx()); err != nil || id != e.ida {
		e.Errorf("the handler saw %v, want %v", id, e.ida)
	}
	if !e.a.Connected(e.idb) || e.b.Connected(e.ida) {
		e.Errorf("connected: %t and %t, want true and false", e.a.Connected(e.idb), e.b.Connected(e.ida))
	}
}

func testConcurrentCalls(e *testEnv) {
	e.startPair(pairOptions{})
	e.runEach(120, func(i int) {
		ep, to := e.a, e.idb
		if i%2 == 1 {
			ep, to = e.b, e.ida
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

func testCallErrors(e *testEnv) {
	e.startPair(pairOptions{})
	call := func(n int) error { return e.call(methodFail, testMessage{N: n}) }

	e.wantSuccess("a nil answer", call(replyNil))
	e.wantError("registered", call(failRegistered), rpc.ErrRemote, errRegistered)
	if err := call(failUnregistered); errors.Is(err, errUnregistered) || !errors.Is(err, rpc.ErrRemote) {
		e.Errorf("unregistered: %v", err)
	}

	e.wantError("panic", call(failByPanic), rpc.ErrRemote, rpc.ErrInternal)
	e.wantError("answer too large", call(replyTooLarge), rpc.ErrRemote, rpc.ErrTooLarge)
	e.wantError("missing", e.call(methodMissing, testMessage{}), rpc.ErrUnknownMethod, rpc.ErrUnsent)
	err := e.call(methodEcho, testMessage{Data: make([]byte, rpc.MessageMax)})
	e.wantError("question too large", err, rpc.ErrTooLarge, rpc.ErrUnsent)
	_, err = methodEcho.Call(e.ctx(), e.a, rt.NodeID{9}, &testMessage{})
	e.wantError("unknown peer", err, rpc.ErrUnknownPeer, rpc.ErrUnsent)
	e.refuses.Store(true)
	e.wantError("refused", call(replyNil), rpc.ErrRefused, rpc.ErrUnsent)
	e.refuses.Store(false)
	e.wantSuccess("after all that", call(replyNil))

	ctx, cancel := e.rt().WithCancel(e.ctx())
	cancel()
	_, err = methodFail.Call(ctx, e.a, e.idb, &testMessage{})
	e.wantError("ended context", err, rpc.ErrUnsent, context.Canceled)
	e.closePair()
	e.wantError("closed endpoint", call(replyNil), rpc.ErrUnsent, rpc.ErrClosed)
}

func testLocalCall(e *testEnv) {
	for _, encode := range []bool{false, true} {
		ep := e.newEndpoint(0, pairOptions{tune: func(c *rpc.Config) { c.EncodeSelf = encode }})
		mode := fmt.Sprintf("encode %t: ", encode)
		req := &testMessage{N: failByPanic}
		_, err := methodFail.Call(e.ctx(), ep, ep.Self(), req)
		e.wantError(mode+"panic", err, rpc.ErrInternal)
		_, err = methodFail.Call(e.ctx(), ep, ep.Self(), &testMessage{N: failRegistered})
		e.wantError(mode+"error", err, errRegistered)
		_, err = methodMissing.Call(e.ctx(), ep, ep.Self(), req)
		e.wantError(mode+"missing", err, rpc.ErrUnknownMethod)

		resp, r, err := methodBulk.CallBody(e.ctx(), ep, ep.Self(), req, rpc.BytesBody(testData(1, 1000)))
		if err != nil {
			e.Error(mode, err)
			return
		}
		e.wantContent(r, testData(1, 1000))
		if (resp == req) == encode {
			e.Errorf("encode %t: the handler's message is shared: %t", encode, resp == req)
		}
		if rtt := ep.Estimate(ep.Self()).RTT; rtt.Mean != 0 {
			e.Errorf("round trip to itself: %v", rtt)
		}
	}
}

func testEnvelope(e *testEnv) {
	e.startPair(pairOptions{onEcho: func(rt.NodeID, *testMessage) {
		if clock, layout := e.clocks[1].Last(), e.seen[1].Load(); clock < 5000 || layout != 7 {
			e.Errorf("the handler ran before the envelope was merged: clock %d, layout %d", clock, layout)
		}
	}})
	for i, stamp := range []uint64{5000, 9000} {
		e.clocks[i].last.Store(stamp)
		e.wantSuccess("Call", e.call(methodEcho, testMessage{}))
		if got := e.clocks[1-i].last.Load(); got != stamp {
			e.Errorf("the clock of node %d is at %d, want %d", 1-i, got, stamp)
		}
	}
	if level, ok := e.a.FeatureLevel(e.idb); level != 11 || !ok {
		e.Errorf("feature level of the peer: %d, %t, want 11", level, ok)
	}
	if a, b := e.seen[0].Load(), e.seen[1].Load(); a != 8 || b != 7 {
		e.Errorf("layouts seen: %d and %d, want 8 and 7", a, b)
	}
}

func testRequestLimit(e *testEnv) { checkOverload(e, 0, func(c *rpc.Config) { c.RequestsMax = 3 }) }

func testPeerMemoryLimit(e *testEnv) {
	checkOverload(e, 2<<20-10_000, func(c *rpc.Config) { c.InboundMaxBytes = 8 << 20 })
}

// checkOverload verifies that with three requests of the given size in progress, a fourth is rejected as
// overloaded.
func checkOverload(e *testEnv, size int, limit func(*rpc.Config)) {
	e.startPair(pairOptions{tune: limit})
	wait := func() { e.wantSuccess("a waiting call", e.call(methodWait, testMessage{Data: testData(1, size)})) }
	e.runConcurrently(wait, wait, wait, func() {
		for range 3 {
			e.entered.Get(e.ctx())
		}
		err := e.call(methodEcho, testMessage{Data: testData(1, 100_000)})
		e.wantError("a fourth request", err, rpc.ErrOverloaded, rpc.ErrUnsent)
		e.gate.Set(struct{}{}, nil)
	})
	e.wantSuccess("afterwards", e.call(methodEcho, testMessage{}))
}

func testDeadline(e *testEnv) {
	e.startPair(pairOptions{})
	const limit = 400 * time.Millisecond
	e.wantSuccess("echo", e.call(methodEcho, testMessage{}))

	ctx, cancel := e.rt().WithTimeout(e.ctx(), limit)
	defer cancel()
	_, err := methodWait.Call(ctx, e.a, e.idb, &testMessage{})
	if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, rpc.ErrUnsent) {
		e.Errorf("Call = %v, want it sent, and its deadline exceeded", err)
	}
	if d, err := e.entered.Get(e.ctx()); err != nil || d <= 0 || d > limit {
		e.Errorf("the handler had %v left, want at most %v", d, limit)
	}
	if why, _ := e.left.Get(e.ctx()); why == nil {
		e.Errorf("the handler's context did not end")
	}
}

func testCancellation(e *testEnv) {
	e.startPair(pairOptions{})
	ctx, cancel := e.rt().WithCancel(e.ctx())
	e.wantError("a cancelled call", e.interruptCall(ctx, cancel), rpc.ErrUnknown, context.Canceled)
	e.wantHandlerCancelled()
	e.wantSuccess("the connection after it", e.call(methodEcho, testMessage{}))
}
