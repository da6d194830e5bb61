package main

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"time"

	"granary/core/rt"
	"granary/core/store/identity"
	"granary/core/store/table"
	"granary/netsim"
	"granary/sim/wire"
	"granary/sim/world"
)

// The one-way latency between two zones is uniform in delay ± jitter.
const (
	delay  = 50 * time.Millisecond
	jitter = 10 * time.Millisecond
)

// writer is the machine that coordinates all writes.
const writer = 1

// levelResult holds the read anomalies and latencies for one consistency level and one extra delay of the
// writing machine.
type levelResult struct {
	level       table.Consistency
	writerDelay time.Duration
	trials      int

	nonMonotonic int // second reads that returned an older value than the completed first read
	stale        int // reads that missed a write which was acknowledged before they began

	// Total latencies of reads without a concurrent write, first reads, second reads and writes.
	idle, first, second, put time.Duration
}

func (r *levelResult) meanMillis(total time.Duration) float64 {
	return total.Seconds() * 1000 / float64(max(r.trials, 1))
}

// client sends S3 requests to one machine.
type client struct {
	w       *world.World
	machine int
	key     identity.Key
}

// measure runs the trials for one consistency level and writer delay sequentially, on a cluster of three
// zones with two machines each.
func (r *levelResult) measure(seed uint64) error {
	topology := netsim.UniformTopology("sites", 3, 2, netsim.Path{Delay: delay, Jitter: jitter}, netsim.Path{})
	options := world.DefaultOptions(seed, topology)
	// The anomaly needs one replica that has the write long before the others. A coordinator's own replica waits for a
	// peer, so the replica of the writer's zone must be on the other machine.
	options.Gateways = []string{topology.Nodes[writer].Name}
	w, err := world.New(options)
	if err != nil {
		return err
	}
	defer w.Close()
	if err := w.FormCluster(); err != nil {
		return err
	}
	key, err := w.MakeBucket("bench")
	if err != nil {
		return err
	}
	clients := make([]client, len(w.Machines))
	for i := range clients {
		clients[i] = client{w, i, key}
		if w.Machines[i].Zone == w.Machines[writer].Zone {
			continue
		}
		err := w.Net.Model().Degrade(w.Machines[writer].Name, w.Machines[i].Name,
			netsim.Degradation{Delay: r.writerDelay})
		if err != nil {
			return err
		}
	}
	draw := rand.New(rand.NewPCG(seed, 0))
	return w.Do(24*time.Hour, func(ctx context.Context) error {
		for n := range r.trials {
			if err := r.runTrial(ctx, clients, draw, n); err != nil {
				return fmt.Errorf("%v, %v slow, trial %d: %w", r.level, r.writerDelay, n, err)
			}
		}
		return nil
	})
}

// runTrial writes a new value. During the write it reads from a random other machine, and then reads again in
// a different zone. After the write is acknowledged, it reads in a zone other than the writer's.
func (r *levelResult) runTrial(ctx context.Context, clients []client, draw *rand.Rand, n int) error {
	env := clients[0].w.Env
	reader := pickClient(draw, clients, func(s client) bool { return s.machine != writer })
	second := pickClient(draw, clients, func(s client) bool { return s.zone() != reader.zone() })
	third := pickClient(draw, clients, func(s client) bool { return s.zone() != clients[writer].zone() })
	begin := time.Duration(draw.Int64N(int64(2*delay + r.writerDelay)))
	group := rt.NewGroup(env, ctx)
	group.Go("write", func(ctx context.Context) error {
		took, err := clients[writer].writeValue(r.level, n+1)
		if err != nil {
			return err
		}
		r.put += took
		later, _, err := third.readValue(r.level)
		if later != n+1 {
			r.stale++
		}
		return err
	})
	group.Go("read", func(ctx context.Context) error {
		if err := env.Sleep(ctx, begin); err != nil {
			return err
		}
		before, took, err := reader.readValue(r.level)
		if err != nil {
			return err
		}
		r.first += took
		after, took, err := second.readValue(r.level)
		r.second += took
		if after < before {
			r.nonMonotonic++
		}
		return err
	})
	if err := group.Wait(); err != nil {
		return err
	}
	if err := env.Sleep(ctx, 4*delay+2*r.writerDelay); err != nil {
		return err
	}
	_, took, err := reader.readValue(r.level)
	r.idle += took
	return err
}

// pickClient returns a random client that satisfies allowed.
func pickClient(draw *rand.Rand, clients []client, allowed func(client) bool) client {
	for {
		if s := clients[draw.IntN(len(clients))]; allowed(s) {
			return s
		}
	}
}

func (c client) zone() string { return c.w.Machines[c.machine].Zone }

func (c client) writeValue(level table.Consistency, value int) (took time.Duration, err error) {
	_, took, err = c.sendRequest(http.MethodPut, level, []byte(strconv.Itoa(value)))
	return took, err
}

// readValue returns the number stored in the object, or 0 if the object does not exist.
func (c client) readValue(level table.Consistency) (value int, took time.Duration, err error) {
	body, took, err := c.sendRequest(http.MethodGet, level, nil)
	if err == nil && body != nil {
		value, err = strconv.Atoi(string(body))
	}
	return value, took, err
}

// sendRequest sends a signed request for the experiment's single object. The returned body is nil if the
// object does not exist.
func (c client) sendRequest(method string, level table.Consistency, content []byte) (answer []byte, took time.Duration,
	err error) {
	req := wire.Request{
		Method: method,
		Target: "/bench/object",
		Header: http.Header{"X-Granary-Consistency": {level.String()}},
	}
	if content != nil {
		req.Body, req.Length = bytes.NewReader(content), int64(len(content))
	}
	start := c.w.Sched.Now()
	got, answer, err := c.w.S3Client(c.key, time.Minute).Fetch(c.machine, req)
	took = c.w.Sched.Now() - start
	switch {
	case err != nil || got.Status == http.StatusOK:
		return answer, took, err
	case got.Status == http.StatusNotFound:
		return nil, took, nil
	}
	return nil, took, fmt.Errorf("%s: status %d: %s", method, got.Status, answer)
}
