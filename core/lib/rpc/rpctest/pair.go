package rpctest

import (
	"bytes"
	"context"
	"io"
	"sync/atomic"
	"time"

	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// pairOptions adapts the endpoints to a test. Each field may be nil.
type pairOptions struct {
	// tune adjusts the configuration.
	tune func(*rpc.Config)
	// onEcho observes the requests of methodEcho.
	onEcho func(from rt.NodeID, req *testMessage)
	// bulk returns the body of a response of methodBulk. By default, that is the body of the request.
	bulk func(ctx context.Context, req *testMessage, body io.Reader) (rpc.Body, error)
}

// endpointPair is two endpoints with routes to each other. Both serve all test methods but methodMissing.
type endpointPair struct {
	a, b     *rpc.Endpoint
	ida, idb rt.NodeID
	clocks   [2]fakeClock
	seen     [2]atomic.Uint64 // last version passed to each node's OnLayout
	refuses  atomic.Bool

	// A handler of methodWait puts its remaining time into entered, and waits for gate. The first that returns sets
	// left to its error.
	entered *rt.Queue[time.Duration]
	gate    *rt.Future[struct{}]
	left    *rt.Future[error]
}

// fakeClock implements rpc.Clock with a plain counter.
type fakeClock struct{ last atomic.Uint64 }

func (c *fakeClock) Last() hlc.Stamp { return hlc.Stamp(c.last.Load()) }

func (c *fakeClock) Merge(s hlc.Stamp) {
	for {
		old := c.last.Load()
		if uint64(s) <= old || c.last.CompareAndSwap(old, uint64(s)) {
			return
		}
	}
}

// startPair creates and starts the two endpoints. The runner of the test closes them.
func (e *testEnv) startPair(o pairOptions) {
	e.entered = rt.NewQueue[time.Duration](e.rt(), 10)
	e.gate = rt.NewFuture[struct{}](e.rt())
	e.left = rt.NewFuture[error](e.rt())
	e.a, e.b = e.newEndpoint(0, o), e.newEndpoint(1, o)
	e.ida, e.idb = e.a.Self(), e.b.Self()
	e.a.Start()
	e.b.Start()
}

// newEndpoint returns the endpoint of node i, with its handlers.
func (e *testEnv) newEndpoint(i int, o pairOptions) *rpc.Endpoint {
	n, other := e.w.Nodes[i], e.w.Nodes[1-i].Transport
	e.clocks[i].last.Store(uint64(1000 * (i + 1)))
	cfg := rpc.DefaultConfig()
	cfg.Clock, cfg.Feature = &e.clocks[i], uint32(10+i)
	if o.tune != nil {
		o.tune(&cfg)
	}

	n.Transport.Admit(func(id rt.NodeID) bool { return id == other.Self() })
	ep := rpc.New(n.Env, n.Transport, cfg)
	ep.SetHooks(rpc.Hooks{
		Route:    func(id rt.NodeID) (rpc.Route, bool) { return rpc.Route{Addr: other.Addr()}, id == other.Self() },
		Permit:   func(rt.NodeID, string, int64) bool { return !e.refuses.Load() },
		Layout:   func() uint64 { return uint64(7 + i) },
		OnLayout: func(_ rt.NodeID, v uint64) { e.seen[i].Store(v) },
	})

	rpc.Handle(ep, methodFail, failingHandler)
	rpc.Handle(ep, methodEcho, func(_ context.Context, from rt.NodeID, req *testMessage) (*testMessage, error) {
		if o.onEcho != nil {
			o.onEcho(from, req)
		}
		return req, nil
	})
	rpc.HandleBody(ep, methodBulk,
		func(ctx context.Context, _ rt.NodeID, req *testMessage, r io.Reader) (*testMessage, rpc.Body, error) {
			if o.bulk != nil {
				body, err := o.bulk(ctx, req, r)
				return req, body, err
			}
			all, err := io.ReadAll(r)
			return req, rpc.BytesBody(all), err
		})
	rpc.Handle(ep, methodWait, func(ctx context.Context, _ rt.NodeID, req *testMessage) (*testMessage, error) {
		remaining, _ := n.Env.Remaining(ctx)
		e.entered.TryPut(remaining)
		_, err := e.gate.Get(ctx)
		e.left.Set(err, nil)
		return req, err
	})
	return ep
}

// closePair closes both endpoints, if there are any, and checks that they leaked no resources.
func (e *testEnv) closePair() {
	if e.a == nil {
		return
	}
	e.a.Close()
	e.b.Close()
	if a, b := e.a.Stats(), e.b.Stats(); a != (rpc.Stats{}) || b != (rpc.Stats{}) {
		e.Errorf("left over after Close: %+v and %+v", a, b)
	}
}

// call calls node 1 from node 0.
func (e *testEnv) call(m rpc.Method[testMessage, testMessage], req testMessage) error {
	_, err := m.Call(e.ctx(), e.a, e.idb, &req)
	return err
}

// openBody calls methodBulk on node 1, and returns the body of the response. If the call fails, so does the test, and
// the body is empty.
func (e *testEnv) openBody(req testMessage, body rpc.Body) io.ReadCloser {
	e.Helper()
	resp, r, err := methodBulk.CallBody(e.ctx(), e.a, e.idb, &req, body)
	if err != nil || resp.N != req.N {
		e.Errorf("call %d with a body: %v", req.N, err)
		return io.NopCloser(bytes.NewReader(nil))
	}
	return r
}

// interruptCall calls methodWait on node 1, runs interrupt once the handler has begun, and returns the call's error.
func (e *testEnv) interruptCall(ctx context.Context, interrupt func()) (err error) {
	e.runConcurrently(func() { _, err = methodWait.Call(ctx, e.a, e.idb, &testMessage{}) }, func() {
		e.entered.Get(e.ctx())
		interrupt()
	})
	return err
}

// wantHandlerCancelled waits for the first handler of methodWait to return, and checks that it was cancelled.
func (e *testEnv) wantHandlerCancelled() {
	e.Helper()
	why, _ := e.left.Get(e.ctx())
	e.wantError("the handler's context", why, context.Canceled)
}
