package integration

import (
	"bytes"
	"context"
	"fmt"
	"net/http/httptest"
	"net/url"
	"slices"
	"testing"
	"time"

	"granary/core/rt"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

// newJitteryCluster returns a cluster of six machines in three zones, with a client of the first machine of the second
// zone. Round trips take 100 ms, with jitter of up to 20 ms.
func newJitteryCluster(t *testing.T, seed uint64, mutants ...string) (*testWorld, *client) {
	t.Helper()
	w, c := withBucket(t, world.DefaultOptions(seed, presetTopology(t, "3dc-100ms")), mutants...)
	for c.w.Machines[c.at].Zone == w.Machines[0].Zone {
		c.at++
	}
	return w, c
}

// latencies sends a request every 50 ms, without waiting for earlier ones, and returns the sorted latencies.
// All requests must succeed.
func (c *client) latencies(method string, n int) (all []time.Duration) {
	c.t.Helper()
	left := n
	for i := range n {
		c.w.Sched.After(time.Duration(i)*50*time.Millisecond, func() {
			c.w.Env.Go("load", func() {
				from := c.w.Sched.Now()
				rec := &answer{ResponseRecorder: httptest.NewRecorder(), env: c.w.Sched, from: from}
				u := &url.URL{Scheme: "http", Host: "sim", Path: fmt.Sprintf("/photos/%d", i%20)}
				err := c.ask(c.w.Env.Background(), rec, method, u, []byte("meow"), nil)
				if err != nil || rec.Code != 200 {
					c.t.Errorf("%s %d: %v, status %d", method, i, err, rec.Code)
				}
				all = append(all, c.w.Sched.Now()-from)
				left--
			})
		})
	}
	if err := c.w.Sched.RunUntil(time.Hour, func() bool { return left == 0 }); err != nil {
		c.t.Fatal(err)
	}
	slices.Sort(all)
	return all
}

// worsening is the largest allowed factor between the 99th percentiles of latency with and without the loss
// of a zone.
const worsening = 1.15

// TestZoneLossBarelyAffectsLatency crashes or pauses one of three zones. From the first request on, the 99th
// percentile latency of reads and of writes grows by at most 15%.
func TestZoneLossBarelyAffectsLatency(t *testing.T) {
	for name, fail := range map[string]func(w *testWorld, m *world.Machine){
		"power cut": func(w *testWorld, m *world.Machine) { w.Crash(m) },
		"SIGSTOP":   func(_ *testWorld, m *world.Machine) { m.SetPaused(true) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, c := newJitteryCluster(t, 1)
			c.latencies("PUT", 20) // the objects, and connections
			const n = 300
			p99 := func(method string) time.Duration { return c.latencies(method, n)[n-n/100-1] }
			puts, gets := p99("PUT"), p99("GET")
			for _, m := range w.Machines {
				if m.Zone == w.Machines[0].Zone {
					fail(w, m)
				}
			}
			for method, before := range map[string]time.Duration{"PUT": puts, "GET": gets} {
				after := p99(method)
				t.Logf("%s: p99 %v, without the zone %v", method, before, after)
				if float64(after) > worsening*float64(before) {
					t.Errorf("%s: p99 %v, without the zone %v: more than %v times", method, before, after, worsening)
				}
			}
		})
	}
}

// answerMax is well above a hedge delay and a round trip, and below every time-out.
const answerMax = time.Second

// TestBlockReadHedgesAroundPausedPeer pauses the nearest node that holds a block. The read must ask another
// node after the hedge delay; with the mutant it does not.
func TestBlockReadHedgesAroundPausedPeer(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("block: no hedged read") {
		took := stoppedPeer(t, mutant)
		if quick := took < answerMax; quick != (mutant == "") {
			t.Errorf("mutant %q: a read takes %v", mutant, took)
		}
	}
}

// stoppedPeer returns the longest latency of some block reads while the other machine in the client's zone is
// stopped.
func stoppedPeer(t *testing.T, mutant string) (slowest time.Duration) {
	w, c := newJitteryCluster(t, 1, mutant)
	const objects = 6
	for i := range objects {
		c.expect(200, "PUT", fmt.Sprint("/photos/block", i), bytes.Repeat([]byte{byte(i)}, 200_000))
	}
	w.mustRun(t, 10*time.Second)
	for _, m := range w.Machines {
		if at := w.Machines[c.at]; m.Zone == at.Zone && m != at {
			m.SetPaused(true)
		}
	}
	for i := range objects {
		from := w.Sched.Now()
		c.expect(200, "GET", fmt.Sprint("/photos/block", i), nil)
		slowest = max(slowest, w.Sched.Now()-from)
	}
	if mutant == "" && w.Sched.RareStateCounts()["block read hedged"] == 0 {
		t.Error("no read was hedged")
	}
	return slowest
}

// TestPausedReplicaDelaysUploadsOnce pauses one of three nearby nodes while clients of another node upload
// continuously. The copies destined for the paused node soon occupy all buffers, which delays each client
// once, by the probe timeout. After that no request waits for the node, although every new connection to it
// hangs.
func TestPausedReplicaDelaysUploadsOnce(t *testing.T) {
	w, c := withBucket(t, world.DefaultOptions(1, netsim.UniformTopology("near", 3, 1,
		netsim.Path{Delay: 4 * time.Millisecond},
		netsim.Path{})))
	const clients = 2
	load := func(d time.Duration, method string) []time.Duration {
		end := w.Sched.Now() + d
		return w.measureLatenciesUntil(t, clients, func() bool { return w.Sched.Now() >= end },
			func(ctx context.Context, task, round int) error {
				var body []byte
				if method == "PUT" {
					body = fmt.Append(content(40_000), task, w.Sched.Now()) // one block, and a new one
				}
				return c.succeeds(ctx, method, fmt.Sprint("/photos/", task), body)
			})
	}
	w.mustRun(t, 5*time.Second)
	puts, gets := slices.Max(load(time.Second, "PUT")), slices.Max(load(time.Second/10, "GET"))
	nearest := w.Machines[0].Node.Cluster().Nearest([]rt.NodeID{w.Machines[1].ID, w.Machines[2].ID})[0]
	for _, m := range w.Machines {
		if m.ID == nearest {
			m.SetPaused(true)
		}
	}
	frozen := load(6*time.Second, "PUT")
	others, slowest := frozen[len(frozen)-1-clients], slices.Max(frozen)
	t.Logf("PUT: %v before; frozen: %d requests, %v, once %v", puts, len(frozen), others, slowest)
	if w.Sched.RareStateCounts()["lagging block write ended"] == 0 {
		t.Error("the buffers were never used up")
	}
	if others > 2*puts || slowest > 250*time.Millisecond {
		t.Fatalf("PUTs took %v; with the frozen node %v, and once %v", puts, others, slowest)
	}
	if after := slices.Max(load(time.Second/10, "GET")); after > 2*gets {
		t.Errorf("GETs took %v; with the frozen node %v", gets, after)
	}
}

// TestSlowReplicaReceivesAllCopies checks that a replica with a slow disk still answers probes, so that
// uploads wait for buffers and the replica receives all its copies.
func TestSlowReplicaReceivesAllCopies(t *testing.T) {
	w, c := withBucket(t, world.DefaultOptions(1, netsim.UniformTopology("near", 3, 1,
		netsim.Path{Delay: 4 * time.Millisecond},
		netsim.Path{})))
	w.mustRun(t, 5*time.Second)
	w.Machines[2].Disk.Timing.BytesPerSecond = 1e6 // all buffers take 1.3 s
	end := w.Sched.Now() + 3*time.Second
	done := func() bool { return w.Sched.Now() >= end }
	w.measureLatenciesUntil(t, 2, done, func(ctx context.Context, task, n int) error {
		return c.succeeds(ctx, "PUT", fmt.Sprint("/photos/", task), fmt.Append(content(40_000), task, n))
	})
	seen := w.Sched.RareStateCounts()
	waits, cancelled := seen["waited for a block buffer"], seen["lagging block write ended"]
	if waits == 0 || cancelled > 0 {
		t.Errorf("%d waits for a buffer, %d copies cancelled; want some, and none", waits, cancelled)
	}
}
