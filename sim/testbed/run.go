package testbed

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"granary/core/rt"
	"granary/sim/check"
	"granary/sim/explore"
	"granary/sim/fault"
)

// Result is the outcome of one run of a Campaign.
type Result struct {
	Plan       *Plan
	History    *check.History
	Violations []check.Violation
	// Undecided is the number of keys for which the checker reached no verdict.
	Undecided int
	// Err is set if the campaign or the plan is invalid, or if the store panicked, violated an rt.Env.Always or is
	// not deterministic.
	Err       error
	Faults    map[fault.Kind]int // the faults that took effect
	Sometimes map[string]int     // how often each state of rt.Env.Sometimes was reached
	Hash      uint64             // equal for two runs only if they behaved identically

	report explore.Report
}

// Failed reports whether the run ended with an error or a violation.
func (r *Result) Failed() bool { return r.Err != nil || len(r.Violations) > 0 }

// String describes a successful run in one line. For a failure, it lists the violations, the history of the
// violated keys and the faults.
func (r *Result) String() string {
	if r.Failed() {
		return r.report.String()
	}
	return fmt.Sprintf("seed %d passed: %d of %d operations succeeded; faults: %d, undecided keys: %d",
		r.Plan.Seed, r.History.CountOutcome(check.OK), len(r.History.Ops), len(r.Plan.Faults), r.Undecided)
}

// Run executes a plan in three phases.
//
//  1. The requests of Plan.Ops are sent while the faults are injected.
//  2. When all of them have ended, permanent faults are healed, and the store gets Workload.Recovery to recover.
//  3. The requests of Plan.Late are sent, and must succeed.
//
// The whole history must then satisfy the campaign's Checker. The result is a pure function of the campaign and
// the plan, provided that the store is deterministic. A plan that fails is run twice to check that.
func (c Campaign) Run(p *Plan) *Result {
	r := c.run(p, nil)
	if !r.Failed() {
		return r
	}
	if again := c.run(p, nil); again.Hash != r.Hash || !reflect.DeepEqual(again.History.Ops, r.History.Ops) {
		r.Err = errors.Join(ErrNotDeterministic, r.Err)
		r.report.Err = r.Err
	}
	return r
}

// ErrNotDeterministic means that two runs of a plan differed, so its failure can be neither replayed nor shrunk.
var ErrNotDeterministic = errors.New("the store is not deterministic: a second run of this seed behaved differently; " +
	"look for goroutines, clocks, global randomness and map order with sim/tools/detlint, and for global variables")

func (c Campaign) run(p *Plan, recorder *explore.Recorder) *Result {
	c = c.withDefaults()
	r := &Result{Plan: p, History: &check.History{}}
	if r.Err = c.validate(); r.Err == nil {
		r.Err = c.simulate(r, recorder)
	}
	r.report = explore.Report{
		Seed:       p.Seed,
		Nodes:      len(c.Topology.Nodes),
		Ops:        len(r.History.Ops),
		Faults:     p.Faults,
		Start:      r.report.Start,
		End:        r.report.End,
		Err:        r.Err,
		Violations: r.Violations,
		History:    r.History,
	}
	return r
}

// simulate runs r.Plan and fills in r.
func (c Campaign) simulate(r *Result, recorder *explore.Recorder) error {
	p := r.Plan
	cluster, err := NewCluster(Config{
		Seed:     p.Seed,
		Topology: c.Topology,
		Settings: p.Settings,
		Mutants:  c.Mutants,
		Recorder: recorder,
	}, c.Open)
	if err != nil {
		return err
	}
	defer cluster.Close()
	if err := p.validate(cluster); err != nil {
		return err
	}
	cluster.Timeout, cluster.ValueSize = c.Workload.Timeout, c.Workload.ValueSize
	var extension fault.Extension
	if c.Extension != nil {
		extension = c.Extension(cluster)
	}
	r.report.Start = cluster.Sched.Now()
	faults := fault.Start(cluster.Cluster, p.Faults, extension)
	healedAt, err := c.runPhases(cluster, p, faults)
	r.report.End = cluster.Sched.Now()
	*r.History = cluster.History
	r.Faults = faults.Counts()
	r.Sometimes = cluster.Sched.RareStateCounts()
	r.Hash = cluster.Sched.TraceHash()
	if err != nil {
		return err
	}
	r.Violations, r.Undecided, err = checkHistory(r.History, c.Check, healedAt)
	return err
}

// checkHistory applies a checker, and also requires that reads return written bytes and that all requests after the
// event number healedAt succeed.
func checkHistory(h *check.History, checker Checker, healedAt int64) (all []check.Violation, undecided int, err error) {
	if all = wrongValues(h); len(all) == 0 {
		all, undecided, err = checker(h)
	}
	return slices.Concat(all, check.OpsSucceed(h, healedAt)), undecided, err
}

// runPhases runs the phases described at Run, and returns the event number at which the faults were healed.
func (c Campaign) runPhases(cluster *Cluster, p *Plan, faults *fault.Injector) (healedAt int64, err error) {
	faultsEnd := cluster.Sched.Now()
	for _, e := range p.Faults {
		faultsEnd = max(faultsEnd, cluster.Sched.Now()+e.At+e.For)
	}
	if err := cluster.sendAll(p.Ops); err != nil {
		return 0, err
	}
	if len(p.Late) == 0 {
		return check.Never, cluster.Sched.Run(time.Second) // a diagram would show messages in flight as lost
	}
	if err := cluster.Sched.Run(max(faultsEnd-cluster.Sched.Now(), 0)); err != nil {
		return 0, err
	}
	faults.HealAll()
	if err := cluster.Sched.Run(c.Workload.Recovery); err != nil {
		return 0, err
	}
	healedAt = cluster.History.Tick()
	return healedAt, cluster.sendAll(p.Late)
}

// sendAll sends each request at its time, and runs the simulation until all have ended.
func (c *Cluster) sendAll(ops []Op) error {
	var last time.Duration
	for _, op := range ops {
		last = max(last, op.At)
	}
	return c.Do(last+c.Timeout+time.Second, func(ctx context.Context) error {
		clients := rt.NewGroup(c.Env, ctx)
		for _, op := range ops {
			clients.Go("client", func(ctx context.Context) error {
				err := c.Env.Sleep(ctx, op.At)
				if err == nil {
					c.send(op)
				}
				return err
			})
		}
		return clients.Wait()
	})
}

// wrongValues returns a violation for each read whose bytes no client wrote.
func wrongValues(h *check.History) (all []check.Violation) {
	for i, op := range h.Ops {
		if op.Mismatch != "" {
			all = append(all, check.Violation{Kind: check.WrongBytes, Key: op.Key, Op: i, By: -1, Text: op.Mismatch})
		}
	}
	return all
}
