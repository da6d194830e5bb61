package linear

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"granary/core/rt"
	"granary/experiments/baseline/site"
	"granary/netsim"
	"granary/sim/sched"
)

// Plan describes the workload and faults of a run. All fields except Crashes and Partitions are required.
type Plan struct {
	Topology   netsim.Topology
	Clients    int // assigned to the zones round-robin
	Requests   int // per client
	Keys       int
	Timeout    time.Duration // how long a client waits for an answer
	Crashes    bool          // nodes crash and restart, one at a time
	Partitions bool          // the network is partitioned between two zones, or one zone is isolated
}

// runTimeout is the virtual time after which a run counts as hung.
const runTimeout = time.Hour

// Result is the outcome of a run.
type Result struct {
	Recorder
	Hash   uint64 // hash of the simulator's trace
	Faults int    // number of injected faults
}

// Run executes a plan against the store that open creates.
func Run(o sched.Options, p Plan, open site.OpenFunc) (*Result, error) {
	w, err := site.New(o, p.Topology, open)
	if err != nil {
		return nil, err
	}
	defer w.Sched.Stop()
	r := &workloadRun{World: w, plan: p, rand: w.Sched.Rand("clients")}
	err = w.Do(runTimeout, func(ctx context.Context) error {
		g := rt.NewGroup(w.Env, ctx)
		for i := range p.Clients {
			g.Go("client", func(ctx context.Context) error { return r.runClient(ctx, i) })
		}
		faults := rt.NewGroup(w.Env, ctx)
		faults.Go("faults", r.injectFaults)
		err := g.Wait()
		faults.Cancel()
		return err
	})
	r.result.Hash = w.Sched.TraceHash()
	return &r.result, err
}

type workloadRun struct {
	*site.World
	plan      Plan
	rand      *rand.Rand
	lastValue uint64 // last value written
	result    Result
}

// runClient sends the requests of client i to its zone, one at a time.
func (r *workloadRun) runClient(ctx context.Context, i int) error {
	for range r.plan.Requests {
		if err := r.Env.Sleep(ctx, time.Duration(r.rand.Int64N(int64(200*time.Millisecond)))); err != nil {
			return err
		}
		op := Op{Client: i, Key: fmt.Sprintf("key-%d", r.rand.IntN(r.plan.Keys))}
		switch n := r.rand.IntN(10); {
		case n < 5:
			op.Kind = Get
		case n < 9:
			op.Kind = Put
			r.lastValue++
			op.Value = r.lastValue
		default:
			op.Kind = Remove
		}
		r.result.SendAndRecord(r.World, i%len(r.Hosts), r.plan.Timeout, op)
	}
	return nil
}

// injectFaults injects one fault after another until the context ends.
func (r *workloadRun) injectFaults(ctx context.Context) error {
	random := r.Sched.Rand("faults")
	between := func(low, high time.Duration) time.Duration {
		return low + time.Duration(random.Int64N(int64(high-low)))
	}
	var kinds []func(x, y int) (undo func())
	if r.plan.Partitions {
		kinds = append(kinds, r.cutLink, r.isolateZone)
	}
	if r.plan.Crashes {
		kinds = append(kinds, r.crashNode)
	}
	for len(kinds) > 0 {
		if err := r.Env.Sleep(ctx, between(time.Second/2, 3*time.Second)); err != nil {
			return err
		}
		x := random.IntN(len(r.Hosts))
		y := (x + 1 + random.IntN(len(r.Hosts)-1)) % len(r.Hosts)
		undo := kinds[random.IntN(len(kinds))](x, y)
		r.result.Faults++
		if err := r.Env.Sleep(ctx, between(time.Second/2, 6*time.Second)); err != nil {
			return err
		}
		undo()
	}
	return nil
}

func (r *workloadRun) cutLink(x, y int) func() {
	from, to := r.Hosts[x].Zone, r.Hosts[y].Zone
	r.failOnError(r.Net.Model().Cut(from, to))
	return func() { r.failOnError(r.Net.Model().Heal(from, to)) }
}

func (r *workloadRun) isolateZone(x, _ int) func() {
	zone := r.Hosts[x].Zone
	r.failOnError(r.Net.Model().Isolate(zone))
	return func() { r.failOnError(r.Net.Model().EndIsolation(zone)) }
}

func (r *workloadRun) crashNode(x, _ int) func() {
	r.Crash(x)
	return func() { r.Boot(x) }
}

func (r *workloadRun) failOnError(err error) { r.Sched.Fail(err) }
