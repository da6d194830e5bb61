package integration

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"testing"
	"time"

	"granary/core/lib/pace"
	"granary/core/lib/rpc"
	"granary/netsim"
	"granary/sim/sched"
)

const second = time.Second

func TestUploadFillsLinkButNotQueue(t *testing.T) {
	for _, tt := range []struct {
		mbit            int64
		delay, delayMax time.Duration
	}{
		{mbit: 5, delay: 12 * ms, delayMax: 45 * ms},
		{mbit: 20, delay: 12 * ms, delayMax: 30 * ms},
		{mbit: 100, delay: 12 * ms, delayMax: 30 * ms},
		{mbit: 20, delay: 50 * ms, delayMax: 30 * ms},
	} {
		t.Run(fmt.Sprintf("%d Mbit/s, %v", tt.mbit, tt.delay), func(t *testing.T) {
			spec := dsl
			spec.up, spec.path.Delay = tt.mbit*mbit, tt.delay
			h := newHomes(t, spec, "a1", "b1", "c1")
			b, c := h.upload("a1", "b1", 3, rpc.Foreground), h.upload("a1", "c1", 3, rpc.Foreground)
			h.wantFullAndShort(h.measure(12*second, b, c), spec.up, tt.delayMax)
			h.wantShare("the measured capacity", h.uplink("a1").Rate,
				percentOf{rate: spec.up, low: 85, high: 105})
		})
	}
}

func TestBottleneckIsKnownWithinTwoBlocks(t *testing.T) {
	h := newHomes(t, dsl, "a1", "b1", "c1")
	if s := h.uplink("a1"); s != (rpc.UplinkStatus{}) {
		t.Errorf("an idle node reports %+v", s)
	}
	f := h.upload("a1", "b1", 2, rpc.Foreground)
	for !h.uplink("a1").Bottleneck && f.bytes < 2*mebibyte {
		h.pass(10 * ms)
	}
	t.Logf("known after %d bytes", f.bytes)
	h.wantShare("the first estimate", h.uplink("a1").Rate, percentOf{rate: dsl.up, low: 70, high: 115})
	h.pass(2 * second)
	h.run("a1", func() {
		h.wantShare("the link's rate", h.nodes["a1"].ep.Link(h.nodes["b1"].Self()).Rate,
			percentOf{rate: dsl.up, low: 80, high: 110})
	})
	h.run("b1", func() {
		h.wantShare("the inbound rate", h.nodes["b1"].ep.Estimate(h.nodes["a1"].Self()).ReceiveLimit,
			percentOf{rate: dsl.up, low: 80, high: 110})
	})
	f.stopped = true
	if h.pass(time.Minute); !h.uplink("a1").Bottleneck {
		t.Error("the bottleneck is forgotten after a minute")
	}
	if h.pass(10 * time.Minute); h.uplink("a1").Bottleneck {
		t.Error("the bottleneck is remembered after eleven minutes")
	}
}

func TestBottleneckWithShortQueueIsKnown(t *testing.T) {
	spec := dsl
	spec.queue = 20 * ms
	h := newHomes(t, spec, "a1", "b1", "c1")
	h.measure(4*second, h.upload("a1", "b1", 4, rpc.Foreground))
	h.wantShare("the measured capacity", h.uplink("a1").Rate,
		percentOf{rate: dsl.up, low: 70, high: 115})
}

// The base delay is a minimum over a minute, so it would absorb a queue that is never emptied.
func TestQueueStaysShortInLongTransfer(t *testing.T) {
	spec := dsl
	spec.up = 10 * mbit
	h := newHomes(t, spec, "a1", "b1", "c1")
	f := h.download("a1", "b1", 4, rpc.Background)
	h.pass(2 * time.Minute)
	h.wantFullAndShort(h.measure(20*second, f), spec.up, 20*ms)
}

func TestBackgroundResponsesYieldToForeground(t *testing.T) {
	spec := dsl
	for _, spec.mutant = range sched.MutantsToTest("pacing: responses ignore the priority") {
		h := newHomes(t, spec, "a1", "b1", "c1")
		repair := h.download("a1", "c1", 4, rpc.Background)
		h.wantFullAndShort(h.measure(8*second, repair), dsl.up, 30*ms)
		m := h.measure(8*second, repair, h.upload("a1", "b1", 2, rpc.Foreground))
		h.wantFullAndShort(m, dsl.up, 30*ms)
		if percent := m.rates[0] * 100 / dsl.up; (percent >= 5 && percent <= 15) != (spec.mutant == "") {
			t.Errorf("mutant %q: background traffic gets %d %% of the link", spec.mutant, percent)
		}
	}
}

func TestSharingWithPlainTCP(t *testing.T) {
	for _, tt := range []struct {
		name            string
		priority        rpc.Priority
		competitorFirst bool
		low, high       int64
	}{
		{name: "foreground keeps its share", priority: rpc.Foreground, low: 30, high: 65},
		{name: "foreground obtains its share", priority: rpc.Foreground, competitorFirst: true, low: 25, high: 65},
		{name: "background yields", priority: rpc.Background, low: 3, high: 20},
		{name: "background stays small", priority: rpc.Background, competitorFirst: true, low: 1, high: 20},
	} {
		t.Run(tt.name, func(t *testing.T) {
			h := newHomes(t, dsl, "a1", "a3", "b1", "c1")
			var ours, other *flow
			if tt.competitorFirst {
				other = h.compete()
				h.pass(4 * second)
				ours = h.upload("a1", "c1", 4, tt.priority)
			} else {
				ours = h.upload("a1", "c1", 4, tt.priority)
				h.pass(4 * second)
				other = h.compete()
			}
			h.measure(8*second, ours, other)
			h.wantShare("the paced flow", h.measure(20*second, ours, other).rates[0],
				percentOf{rate: dsl.up, low: tt.low, high: tt.high})
			other.stopped = true
			h.measure(5*second, ours)
			h.wantFullAndShort(h.measure(6*second, ours), dsl.up, 30*ms)
		})
	}
}

func TestTwoNodesShareAnUplink(t *testing.T) {
	for priority, share := range [][2]int64{rpc.Foreground: {30, 65}, rpc.Background: {3, 35}} {
		h := newHomes(t, dsl, "a1", "a2", "b1", "c1")
		first := h.upload("a1", "b1", 3, rpc.Priority(priority))
		h.pass(4 * second)
		late := h.upload("a2", "c1", 3, rpc.Foreground)
		h.measure(12*second, first, late)
		m := h.measure(12*second, first, late)
		h.wantFullAndShort(m, dsl.up, 35*ms)
		h.wantShare("the first node's rate", m.rates[0],
			percentOf{rate: dsl.up, low: share[0], high: share[1]})
	}
}

func TestQueueInReverseDirectionIsIgnored(t *testing.T) {
	h := newHomes(t, dsl, "a1", "b1", "b3")
	out, in := h.upload("a1", "b1", 4, rpc.Background), h.upload("b1", "a1", 4, rpc.Foreground)
	h.pass(3 * second)
	h.wantFullAndShort(h.measure(6*second, out), dsl.up*97/100, 20*ms) // acknowledgements need some of the link
	in.stopped = true
	h.upload("b3", "a1", 2, rpc.Foreground)
	h.measure(4*second, out)
	h.wantFullAndShort(h.measure(6*second, out), dsl.up*97/100, 20*ms)
}

func TestRateFollowsTheLink(t *testing.T) {
	h := newHomes(t, dsl, "a1", "b1", "c1")
	f := h.upload("a1", "b1", 4, rpc.Foreground)
	h.pass(3 * second)
	for _, rate := range []int64{5 * mbit, 50 * mbit} {
		h.check(h.model.SetZoneRates("a", netsim.BitRate(8*rate), 0))
		h.measure(12*second, f)
		h.wantFullAndShort(h.measure(4*second, f), rate, 45*ms)
	}
}

func TestSlowOrDeadPeerDoesNotSlowOthers(t *testing.T) {
	h := newHomes(t, dsl, "a1", "b1", "c1")
	h.check(h.model.SetZoneRates("c", 0, 2_000_000))
	b, c := h.upload("a1", "b1", 3, rpc.Foreground), h.upload("a1", "c1", 3, rpc.Foreground)
	h.pass(3 * second)
	h.wantFullAndShort(h.measure(6*second, b, c), dsl.up, 30*ms)
	c.stopped = true
	h.pass(15 * second)
	h.check(h.model.Cut("a1", "c1"))
	h.wantFullAndShort(h.measure(6*second, b), dsl.up, 30*ms)
}

// Each disturbance makes probes late without a queue. The senders' concurrency limits the rate, so a plain
// TCP sender is the reference.
func TestFastLinkIsNotThrottled(t *testing.T) {
	for _, tt := range []struct {
		name    string
		jitter  time.Duration
		disturb func(h *homes)
	}{
		// Jitter ends TCP's slow start at random, and the windows then take a while to open.
		{name: "jitter", jitter: 20 * ms, disturb: func(h *homes) { h.pass(20 * second) }},
		{name: "clock drift", jitter: 0, disturb: func(h *homes) { h.nodes["b1"].driftPPM = 10_000 }},
		{name: "clock step", jitter: 0, disturb: func(h *homes) { h.nodes["b1"].offset += 300 * ms }},
		{
			name:   "longer path",
			jitter: 0,
			disturb: func(h *homes) {
				h.check(h.model.Degrade("a", "b", netsim.Degradation{Delay: 60 * ms}))
				h.pass(10 * second)
			},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			h := newHomes(t, homesSpec{path: netsim.Path{Delay: 50 * ms, Jitter: tt.jitter}}, "a1", "a3", "b1")
			paced, plain := h.upload("a1", "b1", 1, rpc.Background), h.upload("a3", "b1", 1, rpc.Background)
			h.pass(2 * second)
			tt.disturb(h)
			m := h.measure(5*second, paced, plain)
			h.wantShare("the paced rate", m.rates[0], percentOf{rate: m.rates[1], low: 92, high: 110})
			if s := h.uplink("a1"); s.Bottleneck {
				t.Errorf("an unlimited link is reported as %+v", s)
			}
		})
	}
}

func mustParseTimetable(t *testing.T, text string) pace.Timetable {
	parseRate := func(s string) (int64, error) { return strconv.ParseInt(s, 10, 64) }
	table, err := pace.ParseTimetable(text, time.UTC, parseRate)
	if err != nil {
		t.Fatal(err)
	}
	return table
}

func TestLimitsApplyToAllOtherZonesTogether(t *testing.T) {
	const up, down = 2 * mbit, 8 * mbit
	for _, delay := range []time.Duration{100 * time.Microsecond, 12 * ms} {
		spec := homesSpec{
			path: netsim.Path{Delay: delay},
			tune: func(node string, cfg *rpc.Config) {
				if node == "a1" {
					cfg.UploadLimit = mustParseTimetable(t, fmt.Sprint(up))
					cfg.DownloadLimit = mustParseTimetable(t, fmt.Sprint(down))
				}
			},
		}
		h := newHomes(t, spec, "a1", "a2", "b1", "c1")
		m := h.measure(20*second, h.upload("a1", "b1", 4, rpc.Foreground), h.download("a1", "c1", 4, rpc.Background),
			h.upload("b1", "a1", 4, rpc.Foreground), h.download("c1", "a1", 4, rpc.Foreground))
		h.wantShare("the upload rate", m.rates[0]+m.rates[1], percentOf{rate: up, low: 97, high: 101})
		h.wantShare("the download rate", m.rates[2]+m.rates[3], percentOf{rate: down, low: 97, high: 101})
		h.run("c1", func() {
			const took = 4 * mebibyte * 10 / up * second // four blocks at a tenth of the limit
			estimate := h.nodes["c1"].ep.Estimate(h.nodes["a1"].Self())
			if got := estimate.ExtendTimeout(time.Minute, mebibyte); got < took {
				t.Errorf("the timeout for a block is %v, but it may take %v", got, took)
			}
		})
		h.run("a1", func() {
			a1 := h.nodes["a1"]
			start := a1.Now()
			_, body, err := methodDownload.CallBody(a1.Background(), a1.ep, h.nodes["a2"].Self(), &number{N: mebibyte},
				rpc.Body{})
			if err == nil {
				_, err = io.Copy(io.Discard, body)
			}
			if took := a1.Now() - start; err != nil || took > 10*ms {
				t.Errorf("a transfer within the zone took %v: %v", took, err)
			}
		})
	}
}

func TestTimetableChangesLimitOfRunningTransfer(t *testing.T) {
	spec := dsl
	spec.tune = func(_ string, cfg *rpc.Config) {
		cfg.UploadLimit = mustParseTimetable(t, "08:00,250000 20:00,off")
	}
	h := newHomes(t, spec, "a1", "b1")
	a1 := h.nodes["a1"]
	h.run("a1", func() {
		wall := a1.Wall()
		a1.SetWallOffset(wall.Truncate(24 * time.Hour).Add(20*time.Hour - 5*second).Sub(wall))
	})
	h.pass(second)
	f := h.upload("a1", "b1", 4, rpc.Foreground)
	h.wantShare("the rate before 20:00", h.measure(3*second, f).total,
		percentOf{rate: 250_000, low: 90, high: 101})
	h.pass(2 * second)
	h.wantFullAndShort(h.measure(8*second, f), dsl.up, 30*ms)
}

func TestRelayedBytesCountAgainstLimit(t *testing.T) {
	spec := dsl
	spec.tune = func(_ string, cfg *rpc.Config) { cfg.UploadLimit = mustParseTimetable(t, "250000") }
	h := newHomes(t, spec, "a1", "b1", "c1")
	for _, size := range []int{100, 32 << 10} {
		f := h.startFlow("a1", 1, rpc.Foreground, func(ctx context.Context, id int) error {
			h.flows[id].bytes += int64(size)
			return h.nodes["a1"].ep.ThrottleRelayed(ctx, h.nodes["b1"].Self(), h.nodes["c1"].Self(), size)
		})
		h.pass(2 * second)
		h.wantShare("the relayed rate", h.measure(10*second, f).total,
			percentOf{rate: 250_000, low: 88, high: 112})
		f.stopped = true
	}
}

func TestTrafficToExternalServerIsPaced(t *testing.T) {
	h := newHomes(t, dsl, "a1", "a3", "b1", "c1")
	f := h.startFlow("a1", 1, rpc.Background, func(ctx context.Context, id int) error {
		// A call that a3 forwards stands for an HTTP request: it crosses the uplink without passing a1's gates.
		body := h.nodes["a1"].ep.PaceReader(ctx, h.flows[id])
		_, _, err := methodForward.CallBody(ctx, h.nodes["a1"].ep, h.nodes["a3"].Self(), &number{N: id},
			rpc.ReaderBody(body))
		return err
	})
	h.measure(10*second, f)
	h.wantFullAndShort(h.measure(6*second, f), dsl.up, 20*ms)
}

func TestPacingSendsNothingWhileIdle(t *testing.T) {
	sent := func(node string) int64 {
		h := newHomes(t, dsl, node, "b"+node[1:])
		f := h.upload(node, "b"+node[1:], 1, rpc.Foreground)
		h.pass(second)
		f.stopped = true
		h.pass(5 * second)
		h.model.ResetTraffic()
		h.pass(2 * time.Minute)
		traffic, err := h.model.Traffic("a")
		h.check(err)
		return traffic.Sent
	}
	if paced, plain := sent("a1"), sent("a3"); paced > plain*102/100 {
		t.Errorf("an idle node sends %d bytes with pacing, and %d without", paced, plain)
	}
}

// A Meta call takes one round trip although Bulk calls are waiting at the gate (invariant 2 of package pace).
func TestMetaCallsAreNotPaced(t *testing.T) {
	spec := dsl
	spec.tune = func(_ string, cfg *rpc.Config) { cfg.UploadLimit = mustParseTimetable(t, fmt.Sprint(mbit)) }
	h := newHomes(t, spec, "a1", "b1")
	h.upload("a1", "b1", 16, rpc.Foreground)
	h.pass(10 * second)
	h.run("a1", func() {
		a1, request := h.nodes["a1"], make([]byte, 4<<10) // no small message of either class waits
		for range 10 {
			start := a1.Now()
			_, err := methodLookUp.Call(a1.Background(), a1.ep, h.nodes["b1"].Self(), &request)
			if took := a1.Now() - start; err != nil || took > 3*spec.path.Delay {
				t.Errorf("a Meta call took %v: %v", took, err)
			}
		}
	})
}

// A node that does not pace queues its pings behind many seconds of data, so their answers are late. Its connection
// must survive, and the flow fails the test if it does not (invariant 8).
func TestBacklogIsNotSilence(t *testing.T) {
	spec := dsl
	spec.up = 20_000
	h := newHomes(t, spec, "a3", "b1")
	f := h.upload("a3", "b1", 1, rpc.Foreground)
	h.pass(time.Minute)
	if f.bytes < mebibyte/2 {
		t.Errorf("only %d bytes have arrived", f.bytes)
	}
}
