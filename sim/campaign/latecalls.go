package campaign

import (
	"context"
	"math/rand/v2"
	"time"

	"granary/core/rt"
	"granary/sim/world"
)

// LateCalls delays single calls between nodes while the clients of the model topic run.
//
// The network delivers the messages of a connection in order, and its faults affect whole links for a while. A real
// node also runs each handler in a goroutine of its own, so that calls overtake each other. Most races between two
// requests need that: one replica must see them in one order, and another in the opposite order.
type LateCalls struct {
	// Percent is the share of the requests, and of the replies, that are delayed by up to DelayMax.
	Percent  int           `json:"percent,omitempty"`
	DelayMax time.Duration `json:"delaymax,omitempty"`
	// Method, if not empty, is the only method whose calls are delayed.
	Method string `json:"method,omitempty"`
}

// drawLateCalls enables late calls, and often a slow node. It shortens the link delay, because requests with many late
// calls would otherwise time out, and the clients would run only a few of their steps.
func (c *Config) drawLateCalls(r *rand.Rand) {
	c.Delay = min(c.Delay, time.Duration(1+r.IntN(5))*time.Millisecond)
	c.Jitter = min(c.Jitter, c.Delay/2)
	roundTrip := 2*c.Delay + c.CommitLatency

	// If only writes are late, one stays on a single replica for long enough that whole reads can pass it on.
	lateWrites := LateCalls{Percent: 50, DelayMax: 30 * roundTrip, Method: "table.write"}
	c.LateCalls = pick(r, []LateCalls{
		{Percent: 20, DelayMax: 8 * roundTrip},
		{Percent: 35, DelayMax: 3 * roundTrip},
		{Percent: 35, DelayMax: 8 * roundTrip},
		{Percent: 2, DelayMax: 8 * time.Second},
		lateWrites,
		lateWrites,
	})
	if r.IntN(2) == 0 {
		c.SlowNode, c.SlowCommit = pick(r, c.Nodes), time.Duration(2+r.IntN(10))*roundTrip
	}
}

func (c *Config) delaysCalls() bool { return c.LateCalls != LateCalls{} || c.hasLongRequests() }

// callDelayer applies LateCalls and Config.ReferenceDelayMax to a world.
type callDelayer struct {
	LateCalls
	referenceDelayMax time.Duration
	random            *rand.Rand // nil while calls pass unchanged
}

// intercept implements world.Options.Intercept.
func (d *callDelayer) intercept(ctx context.Context, _ rt.NodeID, to *world.Machine, method string,
	handle func(context.Context) error) error {
	d.delay(to, method)
	err := handle(ctx)
	if d.random != nil && d.referenceDelayMax > 0 && method == "block.add_ref" {
		d.sleepUpTo(to, d.referenceDelayMax)
	}
	d.delay(to, method)
	return err
}

// delay may block a task of m. It does not end early if the caller gives up, because a slow node would not notice that.
func (d *callDelayer) delay(m *world.Machine, method string) {
	isSelected := d.Method == "" || d.Method == method
	if d.random != nil && isSelected && d.random.IntN(100) < d.Percent {
		d.sleepUpTo(m, d.DelayMax)
	}
}

func (d *callDelayer) sleepUpTo(m *world.Machine, limit time.Duration) {
	m.Env.Sleep(m.Env.Background(), time.Duration(d.random.Int64N(int64(limit)+1))) // ends only with m
}
