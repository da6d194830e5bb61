package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/bench/parallel"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/netsim"
	"granary/sim/check"
	"granary/sim/net"
	"granary/sim/sched"
)

const (
	// pingInterval is long enough that no connection ping falls within a run, where it could delay another
	// message.
	pingInterval = 1000 * time.Hour
	// readDelay is the time from a write's acknowledgement to the read, just long enough to order the two.
	readDelay = time.Microsecond
	// settleTime is the pause between a read and the next write, during which all messages are delivered.
	settleTime = 500 * time.Millisecond
	// key is the name of the register in the history.
	key = "register"
)

// result holds the measurements for one combination of quorum sizes and jitter.
type result struct {
	size        quorumSizes
	jitter      time.Duration
	stale       int
	write, read durationStats
}

// durationStats accumulates the minimum, sum and maximum of a series of durations.
type durationStats struct{ min, sum, max time.Duration }

func (s *durationStats) add(d time.Duration) {
	if s.sum == 0 && s.max == 0 {
		s.min = d
	}
	s.min = min(s.min, d)
	s.sum = s.sum + d
	s.max = max(s.max, d)
}

// measureAll simulates all combinations of quorum sizes and jitter in parallel. The simulations are
// independent, so the order does not affect the results.
func measureAll(p params) ([]result, error) {
	var cells []result
	for _, q := range p.sizes {
		for _, j := range p.jitters {
			cells = append(cells, result{size: q, jitter: j})
		}
	}
	return cells, parallel.PerCPU(len(cells), func(i int) error { return cells[i].simulate(p) })
}

// simulate measures the stale reads and latencies for the result's quorum sizes and jitter.
func (r *result) simulate(p params) error {
	w, err := newWorld(p, r.size, r.jitter)
	if err == nil {
		defer w.sched.Stop()
		err = w.runTrials(p.reads, r)
	}
	if err == nil {
		r.stale, err = countStaleReads(&w.history)
	}
	if err != nil {
		return fmt.Errorf("cell W=%d, R=%d, jitter %v: %w", r.size.write, r.size.read, r.jitter, err)
	}
	return nil
}

// world holds the simulated nodes and the history observed by their clients.
type world struct {
	sched   *sched.Sched
	env     *sched.Env // environment of the measuring task, which is outside all zones
	nodes   []*node
	history check.History
}

func newWorld(p params, q quorumSizes, jitter time.Duration) (*world, error) {
	seed := p.seed<<32 | uint64(q.write)<<24 | uint64(q.read)<<16 | uint64(jitter/time.Millisecond)
	s := sched.New(sched.Options{Seed: seed})
	between := netsim.Path{Delay: p.delay, Jitter: jitter}
	topology := netsim.UniformTopology("quorum", p.zones, 1, between, netsim.Path{})
	model, err := netsim.NewModel(topology)
	if err != nil {
		return nil, err
	}
	network, err := net.New(s, model, net.DefaultOptions())
	if err != nil {
		return nil, err
	}
	w := &world{sched: s, env: s.NewEnv(rt.NodeID{}, "experimenter")}
	routes := map[rt.NodeID]string{}
	var ids []rt.NodeID
	for i, site := range topology.Nodes {
		id := nodeIdentity(i)
		routes[net.NodeIDOf(id)] = site.Addr()
		ids = append(ids, net.NodeIDOf(id))
		n, err := newNode(s, network, site.Name, id, routes)
		if err != nil {
			return nil, err
		}
		w.nodes = append(w.nodes, n)
	}
	slices.SortFunc(ids, rt.NodeID.Compare)
	for _, n := range w.nodes {
		n.view = singleSetView(ids, q)
	}
	return w, nil
}

func nodeIdentity(i int) (id rpc.Identity) {
	binary.BigEndian.PutUint64(id.Seed[:], uint64(i+1))
	return id
}

// runTrials runs the given number of write-then-read trials, preceded by one uncounted trial per zone that
// opens the connections.
func (w *world) runTrials(reads int, c *result) error {
	done := false
	var err error
	w.env.Go("trials", func() {
		for i := range len(w.nodes) + reads {
			if err == nil {
				err = w.runTrial(i, c, i >= len(w.nodes))
			}
		}
		done = true
	})
	runErr := w.sched.RunUntil(pingInterval, func() bool { return done })
	return errors.Join(runErr, err)
}

// runTrial writes in one zone and, immediately after the acknowledgement, reads in another. Successive trials
// cycle through all pairs of zones.
func (w *world) runTrial(i int, c *result, counts bool) error {
	sites := len(w.nodes)
	writer := w.nodes[i%sites]
	reader := w.nodes[(i+1+i/sites%(sites-1))%sites]
	value := check.ValueID(i + 1)
	wrote, _, err := w.recordOp(writer, check.Op{Kind: check.Put, Value: value},
		func(ctx context.Context) (check.ValueID, error) { return value, writer.write(ctx, value) })
	if err != nil {
		return err
	}
	ctx := w.env.Background()
	if err := w.env.Sleep(ctx, readDelay); err != nil {
		return err
	}
	if !counts { // the connections are not open yet
		if err := w.env.Sleep(ctx, 10*settleTime); err != nil {
			return err
		}
	}
	took, op, err := w.recordOp(reader, check.Op{Kind: check.Get}, reader.read)
	if err != nil {
		return err
	}
	if w.history.Ops[op].Value == 0 {
		return fmt.Errorf("trial %d: the register was read as empty", i)
	}
	if counts {
		c.write.add(wrote)
		c.read.add(took)
	}
	return w.env.Sleep(ctx, settleTime)
}

// recordOp runs f as a task of node x and records it in the history as op. It returns the latency and the
// operation's index in the history.
func (w *world) recordOp(x *node, op check.Op, f func(context.Context) (check.ValueID, error),
) (time.Duration, int, error) {
	op.Key, op.Size = key, -1
	start := w.sched.Now()
	i := w.history.Begin(start, op)
	answer := rt.NewFuture[check.ValueID](w.env)
	x.env.Go("client", func() {
		value, err := f(x.env.Background())
		w.history.Ops[i].Value = value
		w.history.End(w.sched.Now(), i, check.OK)
		answer.Set(value, err)
	})
	_, err := answer.Get(w.env.Background())
	return w.sched.Now() - start, i, err
}

// countStaleReads returns the number of reads that missed a write which was acknowledged before they began.
func countStaleReads(h *check.History) (int, error) {
	stale := 0
	for _, v := range check.ReadAfterWriteDirect(h) {
		if v.Kind != check.Stale && v.Kind != check.Lost {
			return 0, errors.New(v.String())
		}
		stale++
	}
	return stale, nil
}
