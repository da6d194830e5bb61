package integration

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/netsim"
	"granary/sim/net"
	"granary/sim/sched"
)

// number is a message of the tests, as long as it likes.
type number struct {
	N    int    `cbor:"1,keyasint"`
	Data []byte `cbor:"2,keyasint,omitempty"`
}

var (
	methodDouble = rpc.NewMethod[number, number]("lanetest.double", rpc.Bulk)
	methodTake   = rpc.NewMethod[number, number]("lanetest.take", rpc.Bulk)
	methodStall  = rpc.NewMethod[number, number]("lanetest.stall", rpc.Bulk) // answers 0 and no other
	errOdd       = rpc.RegisterError("lanetest.odd", errors.New("odd"))
)

// stopped is a clock that stands.
type stopped struct{}

func (stopped) Last() hlc.Stamp { return 1 }
func (stopped) Merge(hlc.Stamp) {}

// town is two endpoints, 100 ms apart, in the simulator.
type town struct {
	conns int
	t     *testing.T
	s     *sched.Sched
	net   *net.Net
	env   [2]*sched.Env
	ep    [2]*rpc.Endpoint

	lines [2]*lines
	pings []time.Duration // when the first node pinged
}

// lines is a transport that remembers the lanes which it dialled.
type lines struct {
	rpc.Transport
	parallel []rpc.Conn
	// parallelWrites counts the writes to those connections.
	parallelWrites int
}

// countingConn counts its writes.
type countingConn struct {
	rpc.Conn
	writes *int
}

func (c countingConn) Write(p []byte) (int, error) {
	*c.writes++
	return c.Conn.Write(p)
}

func (l *lines) Dial(ctx context.Context, to rpc.Target) (rpc.Conn, error) {
	c, err := l.Transport.Dial(ctx, to)
	if err == nil && to.Parallel {
		l.parallel = append(l.parallel, c)
		return countingConn{c, &l.parallelWrites}, nil
	}
	return c, err
}

func newTown(t *testing.T, tune func(*rpc.Config)) *town {
	t.Helper()
	return newTownWithTick(t, 0, tune)
}

func newTownWithTick(t *testing.T, tick time.Duration, tune func(*rpc.Config)) *town {
	t.Helper()
	return newTownIn(t, townTopology(), tick, tune)
}

func townTopology() netsim.Topology {
	return netsim.UniformTopology("two", 2, 1, netsim.Path{Delay: 50 * time.Millisecond}, netsim.Path{})
}

func newTownIn(t *testing.T, topology netsim.Topology, tick time.Duration, tune func(*rpc.Config)) *town {
	t.Helper()
	model, err := netsim.NewModel(topology)
	if err != nil {
		t.Fatal(err)
	}
	w := &town{t: t, s: sched.New(sched.Options{Seed: 1, Shuffle: true, YieldPerMille: 50, Tick: tick})}
	t.Cleanup(w.s.Stop)
	if w.net, err = net.New(w.s, model, net.DefaultOptions()); err != nil {
		t.Fatal(err)
	}
	ids, addrs := [2]rt.NodeID{}, [2]string{}
	for i, n := range topology.Nodes {
		id := rpc.Identity{Seed: [32]byte{byte(i + 1)}}
		ids[i], addrs[i] = net.NodeIDOf(id), n.Addr()
		w.env[i] = w.s.NewEnv(ids[i], n.Name)
		tr, err := w.net.NewTransport(w.env[i], n.Name, id)
		if err != nil {
			t.Fatal(err)
		}
		tr.Admit(func(rt.NodeID) bool { return true })
		cfg := rpc.DefaultConfig()
		cfg.Clock = stopped{}
		if tune != nil {
			tune(&cfg)
		}
		done := false
		w.env[i].Go("start", func() {
			w.lines[i] = &lines{Transport: tr}
			ep := rpc.New(w.env[i], w.lines[i], cfg)
			ep.SetHooks(rpc.Hooks{
				Route: func(id rt.NodeID) (rpc.Route, bool) {
					return rpc.Route{Addr: addrs[1-i]}, id == ids[1-i]
				},
				Piggyback: func(isResponse bool) []byte {
					if i == 0 && !isResponse {
						w.pings = append(w.pings, w.s.Now())
					}
					return nil
				},
			})
			rpc.Handle(ep, methodDouble, func(ctx context.Context, _ rt.NodeID, n *number) (*number, error) {
				if n.N%2 == 1 {
					return nil, errOdd
				}
				return &number{N: 2 * n.N, Data: n.Data}, nil
			})
			rpc.Handle(ep, methodTake, func(context.Context, rt.NodeID, *number) (*number, error) {
				return nil, nil
			})
			rpc.Handle(ep, methodStall, func(ctx context.Context, _ rt.NodeID, n *number) (*number, error) {
				if n.N == 0 {
					return n, nil
				}
				err := w.env[i].Sleep(ctx, time.Duration(n.N)*time.Second)
				return nil, errors.Join(err, rpc.ErrUnanswered)
			})
			ep.Start()
			w.ep[i], done = ep, true
		})
		w.until(func() bool { return done })
	}
	w.do(func() { w.ep[0].Preconnect(ids[1]) })
	w.pass(time.Second)
	return w
}

func (tw *town) peer() rt.NodeID { return tw.ep[1].Self() }

func (tw *town) until(done func() bool) {
	tw.t.Helper()
	if err := tw.s.RunUntil(time.Hour, done); err != nil {
		tw.t.Fatal(err)
	}
}

func (tw *town) pass(d time.Duration) {
	tw.t.Helper()
	if err := tw.s.Run(d); err != nil {
		tw.t.Fatal(err)
	}
}

// do runs f as a task of the first node.
func (tw *town) do(f func()) {
	tw.t.Helper()
	done := false
	tw.env[0].Go("do", func() { f(); done = true })
	tw.until(func() bool { return done })
}

// parallel opens n lanes and returns how many there are a second later.
func (tw *town) parallel(n int) int {
	tw.t.Helper()
	tw.do(func() { tw.ep[0].EnsureParallelConns(tw.peer(), n) })
	tw.pass(3 * time.Second)
	tw.do(func() { tw.conns, _ = tw.ep[0].EnsureParallelConns(tw.peer(), n) })
	return tw.conns
}

// openConns makes CallParallel use the connections that parallel has opened.
func (tw *town) openConns() int { return tw.conns }

// double makes n calls side by side, each with so many bytes, and returns how long they took.
func (tw *town) double(numbers []int, bytes int) (took time.Duration, err error) {
	tw.t.Helper()
	tw.do(func() {
		var reqs []*number
		for _, n := range numbers {
			reqs = append(reqs, &number{N: n, Data: make([]byte, bytes)})
		}
		start := tw.env[0].Now()
		err = methodDouble.CallParallel(tw.env[0].Background(), tw.ep[0], tw.peer(), tw.openConns, reqs,
			func(i int, resp *number) (enough bool, err error) {
				if resp.N != 2*numbers[i] || len(resp.Data) != bytes {
					err = fmt.Errorf("the answer to %d is %d with %d bytes", numbers[i], resp.N, len(resp.Data))
				}
				return false, err
			})
		took = tw.env[0].Now() - start
	})
	return took, err
}

func even(n int) (numbers []int) {
	for i := range n {
		numbers = append(numbers, 2*i)
	}
	return numbers
}

// Half a megabyte sent over parallel connections takes one round trip, even after an idle period.
func TestParallelTransferTakesOneRoundTrip(t *testing.T) {
	w := newTown(t, nil)
	if n := w.parallel(40); n != 40 {
		t.Fatalf("%d lanes are open, want 40", n)
	}
	for _, rest := range []time.Duration{0, time.Minute} {
		w.pass(rest)
		took, err := w.double(even(40), 13<<10)
		if err != nil || took > 110*time.Millisecond {
			t.Errorf("after %v of rest: %v, %v; want 100 ms", rest, took, err)
		}
	}
}

// Parallel connections are opened only on demand, and never more than ParallelMax per peer.
func TestParallelConnsLimitPerPeer(t *testing.T) {
	w := newTown(t, func(c *rpc.Config) { c.ParallelMax = 5 })
	if _, err := w.double(even(2), 1); !errors.Is(err, rpc.ErrUnsent) {
		t.Errorf("without lanes: %v, want ErrUnsent", err)
	}
	if n := w.parallel(40); n != 5 {
		t.Errorf("%d lanes are open, want 5", n)
	}
	if _, err := w.double(even(40), 10); err != nil {
		t.Errorf("40 calls over 5 lanes: %v", err)
	}
	_, err := w.double(even(1), 1<<20)
	if !errors.Is(err, rpc.ErrUnsent) || !errors.Is(err, rpc.ErrTooLarge) {
		t.Errorf("a message longer than a frame: %v, want ErrUnsent and ErrTooLarge", err)
	}
	w.do(func() {
		if n, _ := w.ep[0].EnsureParallelConns(w.ep[0].Self(), 5); n != 0 {
			t.Errorf("%d lanes to the node itself", n)
		}
	})
}

// Calls on parallel connections leave part of the peer's quota of requests to the other calls.
func TestParallelCallsAreLimited(t *testing.T) {
	w := newTown(t, nil)
	w.parallel(8)
	if _, err := w.double(even(801), 1); !errors.Is(err, rpc.ErrUnsent) || !errors.Is(err, rpc.ErrOverloaded) {
		t.Errorf("801 calls: %v, want ErrUnsent and ErrOverloaded", err)
	}
	if _, err := w.double(even(800), 1); err != nil {
		t.Errorf("800 calls afterwards: %v", err)
	}
}

// There are never more than ParallelTotalMax parallel connections, and closing some allows others to open.
func TestParallelConnsTotalLimit(t *testing.T) {
	w := newTown(t, func(c *rpc.Config) { c.ParallelTotalMax, c.ParallelIdleTimeout = 3, time.Minute })
	for range 2 {
		if n := w.parallel(40); n != 3 {
			t.Errorf("%d lanes are open, want 3", n)
		}
		w.pass(3 * time.Minute) // they rest for too long, and are closed
	}
}

// When one call of a CallParallel fails, the others are cancelled and its error is returned.
func TestParallelCallsFailTogether(t *testing.T) {
	w := newTown(t, nil)
	w.parallel(10)
	if _, err := w.double([]int{0, 2, 3, 4}, 10); !errors.Is(err, errOdd) || !errors.Is(err, rpc.ErrRemote) {
		t.Errorf("one of four fails: %v", err)
	}
	w.pass(time.Second)
	w.do(func() {
		if s := w.ep[0].Stats(); s.Calls != 0 {
			t.Errorf("%d calls are left over", s.Calls)
		}
	})
	if _, err := w.double(even(10), 10); err != nil {
		t.Errorf("after it: %v", err)
	}
}

// An unused parallel connection is closed and a used one stays open. Neither end treats idleness as a
// failure.
func TestParallelConnsIdleTimeout(t *testing.T) {
	w := newTown(t, func(c *rpc.Config) { c.ParallelIdleTimeout = 5 * time.Minute })
	count := func() (n int) {
		w.do(func() { n = w.ep[0].Stats().Connections })
		return n
	}
	bare := count()
	w.parallel(8)
	w.pass(4 * time.Minute)
	if _, err := w.double(even(3), 10); err != nil {
		t.Fatal(err)
	}
	if n := count(); n != bare+8 {
		t.Errorf("%d connections after four minutes, want %d", n, bare+8)
	}
	w.pass(2 * time.Minute)
	if n := count(); n != bare+3 {
		t.Errorf("%d connections two minutes after three lanes were used, want %d", n, bare+3)
	}
	w.pass(10 * time.Minute)
	if n := count(); n != bare {
		t.Errorf("%d connections long after, want %d", n, bare)
	}
}

// Idle parallel connections are pinged rarely, unless a NAT has made that fail. They then survive it.
func TestParallelConnsAdaptPingsToNAT(t *testing.T) {
	const conns = 4
	topology := townTopology()
	topology.Zones[0].NAT = true
	w := newTownIn(t, topology, 0, nil)
	expectPings := func(when string, want int) {
		t.Helper()
		w.parallel(conns)
		if _, err := w.double(even(conns), 10); err != nil {
			t.Fatalf("%s: %v", when, err)
		}
		before := w.lines[0].parallelWrites
		w.pass(220 * time.Second)
		if got := (w.lines[0].parallelWrites - before) / conns; got < want || got > want+1 {
			t.Errorf("%s: %d pings on each connection, want about %d", when, got, want)
		}
		if _, err := w.double(even(conns), 10); err != nil {
			t.Errorf("%s: after the pause: %v", when, err)
		}
	}

	expectPings("behind an ordinary NAT", 2)
	if err := w.net.SetNATTimeout(topology.Zones[0].Name, time.Minute); err != nil {
		t.Fatal(err)
	}
	w.pass(4 * time.Minute)
	expectPings("after a NAT has forgotten them", 6)
}

// When a peer becomes silent, its idle parallel connections are closed with its Meta connection.
func TestParallelConnsCloseWithMetaConn(t *testing.T) {
	w := newTown(t, nil)
	if n := w.parallel(8); n != 8 {
		t.Fatalf("%d lanes", n)
	}
	if err := w.net.Model().Cut("a", "b"); err != nil {
		t.Fatal(err)
	}
	w.pass(5 * time.Second)
	if _, err := w.double(even(2), 10); !errors.Is(err, rpc.ErrUnsent) {
		t.Errorf("a call of a silent peer: %v, want ErrUnsent at once", err)
	}
	w.net.Model().ClearFaults()
	w.do(func() { w.ep[0].Preconnect(w.peer()) })
	w.pass(10 * time.Second)
	w.do(func() { w.ep[0].Preconnect(w.peer()) })
	w.pass(10 * time.Second)
	if n := w.parallel(8); n != 8 {
		t.Errorf("%d lanes after the line was healed, want 8", n)
	}
}

// A call on a parallel connection fails when the link becomes silent, as on any other connection.
func TestParallelConnDetectsSilence(t *testing.T) {
	w := newTown(t, nil)
	w.parallel(4)
	w.pass(time.Minute)
	if err := w.net.Model().Cut("a", "b"); err != nil {
		t.Fatal(err)
	}
	took, err := w.double(even(4), 10)
	if !errors.Is(err, rpc.ErrUnknown) || took < 2*time.Second || took > 5*time.Second {
		t.Errorf("%v after %v, want ErrUnknown after about 3 s", err, took)
	}
}

// stall makes calls of methodStall and returns how long it took until one was answered.
func (tw *town) stall(numbers ...int) (took time.Duration, err error) {
	tw.t.Helper()
	tw.do(func() {
		var reqs []*number
		for _, n := range numbers {
			reqs = append(reqs, &number{N: n})
		}
		ctx, cancel := tw.env[0].WithTimeout(tw.env[0].Background(), time.Minute)
		defer cancel()
		start := tw.env[0].Now()
		err = methodStall.CallParallel(ctx, tw.ep[0], tw.peer(), tw.openConns, reqs,
			func(int, *number) (bool, error) { return true, nil })
		took = tw.env[0].Now() - start
	})
	return took, err
}

// calls counts the calls in hand at both ends.
func (tw *town) calls() (n int) {
	tw.do(func() { n = tw.ep[0].Stats().Calls + tw.ep[1].Stats().Calls })
	return n
}

// When one response is enough, the other calls end without a response and their connections become free
// again.
func TestCallParallelStopsAtOneResponse(t *testing.T) {
	w := newTown(t, nil)
	w.parallel(4)
	for range 2 {
		if took, err := w.stall(1, 2, 0, 2); err != nil || took > 110*time.Millisecond {
			t.Errorf("%v after %v, want the one answer after 100 ms", err, took)
		}
		if n := w.ep[0].Stats().Calls; n != 0 {
			t.Errorf("the caller still waits for %d", n)
		}
		w.pass(3 * time.Second)
		if n := w.calls(); n != 0 {
			t.Errorf("%d calls are left over", n)
		}
	}
	if n := w.parallel(4); n != 4 {
		t.Errorf("%d lanes are left of 4", n)
	}
}

// Losing one connection fails a CallParallel immediately, not at its deadline, and cancels the other calls.
func TestCallParallelFailsOnLostConn(t *testing.T) {
	for dying := range 4 {
		w := newTown(t, nil)
		w.parallel(4)
		w.env[0].Go("kill a lane", func() {
			w.env[0].Sleep(w.env[0].Background(), 200*time.Millisecond)
			w.lines[0].parallel[dying].Close()
		})
		took, err := w.stall(50, 50, 50, 50)
		if !errors.Is(err, rpc.ErrUnknown) || took > 300*time.Millisecond {
			t.Errorf("lane %d dies: %v after %v, want ErrUnknown after 200 ms", dying, err, took)
		}
		w.pass(time.Second)
		if n := w.calls(); n != 0 {
			t.Errorf("%d calls are left over", n)
		}
	}
}
