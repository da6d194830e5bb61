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
	e.startPair(pairOptions{})
	err := e.interruptCall(e.ctx(), func() { e.b.Disconnect(e.ida) })
	e.wantError("a call whose connection was closed", err, rpc.ErrUnknown, rpc.ErrConnLost)
	e.wantHandlerCancelled()

	for range 3 {
		e.wantSuccess("a call after it", e.call(methodEcho, testMessage{}))
		e.a.Disconnect(e.idb)
	}
}

// testConnRotation replaces connections after every third call and checks that no call fails.
func testConnRotation(e *testEnv) {
	e.startPair(pairOptions{tune: func(c *rpc.Config) { c.CallsPerConn = 3 }})
	e.runEach(4, func(i int) {
		for n := range 10 {
			data := testData(n, 10_000*i)
			e.wantSuccess("call", e.call(methodEcho, testMessage{Data: data}))
			e.wantContent(e.openBody(testMessage{}, rpc.BytesBody(data)), data)
		}
	})
}

func testDeadPeer(e *testEnv) {
	e.startPair(pairOptions{})
	if err := e.interruptCall(e.ctx(), func() { e.b.Close() }); err == nil || errors.Is(err, rpc.ErrUnsent) {
		e.Errorf("a call whose peer died: %v", err)
	}
	e.a.Disconnect(e.idb) // node 0 may not have detected the close yet
	for range 3 {
		e.wantError("a call of a dead peer", e.call(methodEcho, testMessage{}), rpc.ErrUnsent)
	}
}

func testSilentPeer(e *testEnv) {
	e.startPair(pairOptions{})
	var start time.Duration
	err := e.interruptCall(e.ctx(), func() {
		start = e.rt().Now()
		e.w.Cut(true)
	})
	e.wantError("a call over a dead line", err, rpc.ErrUnknown, rpc.ErrSilent)
	if d := e.rt().Now() - start; d < 2*time.Second || d > 4*time.Second {
		e.Errorf("silence was noticed after %v, want about 3s", d)
	}
	e.wantHandlerCancelled()

	e.w.Cut(false)
	ctx, cancel := e.rt().WithTimeout(e.ctx(), time.Minute)
	defer cancel()
	_, err = methodEcho.Call(ctx, e.a, e.idb, &testMessage{})
	e.wantSuccess("a call after healing", err)
	e.wantSuccess("Sleep", e.rt().Sleep(e.ctx(), 3*time.Second))
	if rtt := e.a.Estimate(e.idb).RTT; rtt.Mean <= 0 || rtt.Mean > time.Second {
		e.Errorf("round trip: %v", rtt)
	}
}

// testStress makes calls of every kind in both directions while contexts expire and connections break.
// Successful calls must return correct results, and no resources may be leaked. A call that
// fails with ErrUnsent must never be executed.
func testStress(e *testEnv) {
	const tasks, calls = 16, 25
	var executed, unsent [tasks * 100]atomic.Bool // by the number of the call
	e.startPair(pairOptions{
		onEcho: func(_ rt.NodeID, req *testMessage) { executed[req.N].Store(true) },
		tune: func(c *rpc.Config) {
			c.QueueMaxBytes = 128 << 10
			c.MetaWindowBytes = 10_000
			c.BulkWindowBytes = 100_000
			c.BackoffMin, c.BackoffMax = time.Millisecond, 2*time.Millisecond
			c.CallsPerConn = 20
		},
	})

	var succeeded atomic.Bool
	e.runEach(tasks, func(i int) {
		r := rand.New(rand.NewPCG(uint64(i), 1))
		for n := range calls {
			err := e.makeRandomCall(r, i*100+n)
			unsent[i*100+n].Store(errors.Is(err, rpc.ErrUnsent))
			succeeded.CompareAndSwap(false, err == nil)
		}
	})
	if !succeeded.Load() {
		e.Errorf("not one call of the storm succeeded")
	}
	e.closePair()
	for n := range unsent {
		if unsent[n].Load() && executed[n].Load() {
			e.Errorf("call %d failed with ErrUnsent, but was executed", n)
		}
	}
}

func (e *testEnv) makeRandomCall(r *rand.Rand, n int) error {
	ep, to := e.a, e.idb
	if r.IntN(2) == 0 {
		ep, to = e.b, e.ida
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
