package rpctest

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

func testReconnect(e *testEnv) {
	p, entered, left := e.newBlockingPair()
	e.runConcurrently(
		func() {
			_, err := methodWait.Call(e.ctx(), p.a, p.idb, &testMessage{})
			if !errors.Is(err, rpc.ErrUnknown) || !errors.Is(err, rpc.ErrConnLost) {
				e.Errorf("a call whose connection was closed: %v, want ErrUnknown and ErrConnLost", err)
			}
		},
		func() {
			entered.Get(e.ctx())
			p.b.Disconnect(p.ida)
		},
	)
	if why, _ := left.Get(e.ctx()); !errors.Is(why, context.Canceled) {
		e.Errorf("the handler's context: %v, want Canceled", why)
	}

	for range 3 {
		if _, err := methodEcho.Call(e.ctx(), p.a, p.idb, &testMessage{}); err != nil {
			e.Errorf("a call after it: %v", err)
		}
		p.a.Disconnect(p.idb)
	}
	e.closePair(p)
}

// testConnRotation replaces connections after every third call and checks that no call fails.
func testConnRotation(e *testEnv) {
	p := e.newPair(func(p *endpointPair) {
		rpc.Handle(p.b, methodEcho, echo)
		rpc.HandleBody(p.b, methodBulk, echoBody)
	}, func(c *rpc.Config) { c.CallsPerConn = 3 })
	var fs []func()
	for i := range 4 {
		fs = append(fs, func() {
			for n := range 10 {
				e.checkEchoCalls(p, testData(n, 10_000*i))
			}
		})
	}
	e.runConcurrently(fs...)
	e.closePair(p)
}

func (e *testEnv) checkEchoCalls(p *endpointPair, data []byte) {
	if _, err := methodEcho.Call(e.ctx(), p.a, p.idb, &testMessage{Data: data}); err != nil {
		e.Errorf("call: %v", err)
	}
	_, r, err := methodBulk.CallBody(e.ctx(), p.a, p.idb, &testMessage{}, rpc.BytesBody(data))
	if err != nil {
		e.Errorf("body: %v", err)
		return
	}
	defer r.Close()
	if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, data) {
		e.Errorf("body: %d bytes, %v", len(got), err)
	}
}

func testDeadPeer(e *testEnv) {
	p, entered, _ := e.newBlockingPair()
	e.runConcurrently(
		func() {
			_, err := methodWait.Call(e.ctx(), p.a, p.idb, &testMessage{})
			if err == nil || errors.Is(err, rpc.ErrUnsent) {
				e.Errorf("a call whose peer died: %v", err)
			}
		},
		func() {
			entered.Get(e.ctx())
			p.b.Close()
		},
	)
	p.a.Disconnect(p.idb) // node 0 may not have detected the close yet
	for range 3 {
		if _, err := methodEcho.Call(e.ctx(), p.a, p.idb, &testMessage{}); !errors.Is(err, rpc.ErrUnsent) {
			e.Errorf("a call of a dead peer: %v, want ErrUnsent", err)
		}
	}
	e.closePair(p)
}

func testSilentPeer(e *testEnv) {
	p, entered, left := e.newBlockingPair()
	var failed time.Duration
	var start time.Duration
	e.runConcurrently(
		func() {
			_, err := methodWait.Call(e.ctx(), p.a, p.idb, &testMessage{})
			failed = e.rt().Now()
			if !errors.Is(err, rpc.ErrUnknown) || !errors.Is(err, rpc.ErrSilent) {
				e.Errorf("a call over a dead line: %v, want ErrUnknown and ErrSilent", err)
			}
		},
		func() {
			entered.Get(e.ctx())
			start = e.rt().Now()
			e.w.Cut(true)
		},
	)
	if d := failed - start; d < 2*time.Second || d > 4*time.Second {
		e.Errorf("silence was noticed after %v, want about 3s", d)
	}

	if why, _ := left.Get(e.ctx()); !errors.Is(why, context.Canceled) {
		e.Errorf("the handler's context: %v, want Canceled", why)
	}
	e.w.Cut(false)
	ctx, cancel := e.rt().WithTimeout(e.ctx(), time.Minute)
	defer cancel()

	if _, err := methodEcho.Call(ctx, p.a, p.idb, &testMessage{}); err != nil {
		e.Errorf("a call after healing: %v", err)
	}
	if err := e.rt().Sleep(e.ctx(), 3*time.Second); err != nil {
		e.Errorf("Sleep: %v", err)
	}
	if rtt := p.a.Estimate(p.idb).RTT; rtt.Mean <= 0 || rtt.Mean > time.Second {
		e.Errorf("round trip: %v", rtt)
	}
	e.closePair(p)
}

// testStress makes calls of every kind in both directions while contexts expire and connections break.
// Successful calls must return correct results, and no resources may be leaked. A call that
// fails with ErrUnsent must never be executed.
func testStress(e *testEnv) {
	const tasks, calls = 16, 25
	var executed, unsent [tasks * 100]atomic.Bool // by the number of the call
	p := e.newPair(func(p *endpointPair) {
		for i, ep := range []*rpc.Endpoint{p.a, p.b} {
			env := e.w.Nodes[i].Env
			rpc.Handle(ep, methodEcho, func(_ context.Context, _ rt.NodeID, req *testMessage) (*testMessage, error) {
				executed[req.N].Store(true)
				return req, nil
			})
			rpc.HandleBody(ep, methodBulk, echoBody)
			rpc.Handle(ep, methodWait, func(ctx context.Context, _ rt.NodeID, _ *testMessage) (*testMessage, error) {
				return nil, env.NewWaiter().Park(ctx)
			})
		}
	}, func(c *rpc.Config) {
		c.QueueMaxBytes = 128 << 10
		c.MetaWindowBytes = 10_000
		c.BulkWindowBytes = 100_000
		c.BackoffMin, c.BackoffMax = time.Millisecond, 2*time.Millisecond
		c.CallsPerConn = 20
	})

	var fs []func()
	for i := range tasks {
		fs = append(fs, func() {
			r := rand.New(rand.NewPCG(uint64(i), 1))
			for n := range calls {
				err := e.makeRandomCall(p, r, i*100+n)
				unsent[i*100+n].Store(errors.Is(err, rpc.ErrUnsent))
			}
		})
	}

	e.runConcurrently(fs...)
	if p.done.Load() == 0 {
		e.Errorf("not one call of the storm succeeded")
	}
	e.closePair(p)
	for n := range unsent {
		if unsent[n].Load() && executed[n].Load() {
			e.Errorf("call %d failed with ErrUnsent, but was executed", n)
		}
	}
}

func (e *testEnv) makeRandomCall(p *endpointPair, r *rand.Rand, n int) error {
	ep, to := p.a, p.idb
	if r.IntN(2) == 0 {
		ep, to = p.b, p.ida
	}

	limit := []int{5_000, 80_000, 500_000}[r.IntN(3)]
	ctx, cancel := e.rt().WithTimeout(e.ctx(), time.Duration(r.IntN(limit))*time.Microsecond)
	defer cancel()
	data := testData(n, r.IntN(1<<r.IntN(20)))
	var err error
	switch kind := r.IntN(80); {
	case kind == 0:
		ep.Disconnect(to)
	case kind < 4:
		if _, err = methodWait.Call(ctx, ep, to, &testMessage{}); err == nil {
			e.Errorf("a call that waits for ever succeeded")
		}
	case kind < 44:
		err = e.makeRandomBodyCall(ctx, ep, to, r, data)
	default:
		var resp *testMessage
		resp, err = methodEcho.Call(ctx, ep, to, &testMessage{N: n, Data: data})
		if err == nil && !bytes.Equal(resp.Data, data) {
			e.Errorf("call %d: the answer differs", n)
		}
	}
	if err == nil {
		p.done.Add(1)
	}

	if k := (*rpc.Error)(nil); err != nil && !errors.As(err, &k) {
		e.Errorf("call %d: an error of another type: %v", n, err)
	}
	return err
}

func (e *testEnv) makeRandomBodyCall(
	ctx context.Context, ep *rpc.Endpoint, to rt.NodeID, r *rand.Rand, data []byte,
) error {
	b := rpc.BytesBody(data)
	if r.IntN(2) == 0 {
		b = rpc.ReaderBody(&trackingBodyReader{data: data})
	}

	_, body, err := methodBulk.CallBody(ctx, ep, to, &testMessage{Data: data[:len(data)/3]}, b)
	if err != nil {
		return err
	}
	defer body.Close()

	if r.IntN(4) == 0 {
		_, _ = io.ReadFull(body, make([]byte, len(data)/2))
		return nil
	}

	got, err := io.ReadAll(body)
	if err == nil && !bytes.Equal(got, data) {
		e.Errorf("a body of %d bytes came back as %d", len(data), len(got))
	}
	return nil
}
