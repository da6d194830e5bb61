package campaign

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/sim/check"
	"granary/sim/fault"
)

const (
	// householdStream is the random stream of the household topic.
	householdStream = 25
	// householdTimeout is the time for which a client of the household topic waits for a response.
	householdTimeout = 5 * time.Second
)

// Household describes the clients of the household topic. They draw their steps from the plan's seed.
type Household struct {
	Accounts  int  `json:"accounts"` // users who are invited and reset
	Versioned bool `json:"versioned,omitempty"`
	// Browsers is the number of people who sign in and out. Only plans of the sessions topic have any.
	Browsers int `json:"browsers,omitempty"`
}

func (h Household) isEnabled() bool { return h != Household{} }

// householdRareStates lists the rare states that the fixed seeds of the household topic must reach.
var householdRareStates = []string{"an acceptance lost the race for an invitation", "a reset was retried",
	"the password of an interrupted acceptance worked", "a session still worked after a reset",
	"a password was changed during a reset", "a passkey was used and removed", "racing guests were all acknowledged"}

// drawHousehold fills in a plan in which people are invited and reset, and upload through a link.
func (p *Plan) drawHousehold(stream func(uint64) *rand.Rand) {
	c, r := &p.Config, stream(householdStream)
	kinds := drawFaultKinds(r, false)
	if r.IntN(2) == 0 {
		kinds = append(kinds, pick(r, []fault.Kind{fault.ClockSkew, fault.LayoutChange}))
	}
	c.drawNodes(stream(1), false)
	c.keepFewNodes(r, slices.Contains(kinds, fault.LayoutChange))
	c.drawSimulatorSettings(stream(2))
	c.drawGCAge(stream(7), true)
	c.drawTiming(r)
	c.NoSync, c.Span = false, time.Duration(20+r.IntN(20))*time.Second
	if c.Settle = reconnectTime; slices.Contains(kinds, fault.RowRot) {
		c.Settle = 2 * time.Minute // as in drawFocused
	}
	c.Household = Household{Accounts: 3, Versioned: r.IntN(3) == 0}

	t, err := c.buildTopology()
	if err != nil {
		panic(err) // unreachable: the values are drawn within bounds
	}
	scope := fault.Constraints{Topology: t, Length: c.Span}
	p.Faults = fault.DrawFocusedPlan(stream(3), scope, scope.DrawVictims(r), kinds)
	if r.IntN(3) == 0 { // few of those faults last long enough to test the bound on old sessions
		p.Faults = append(p.Faults, fault.Event{
			At:   c.Span / 4,
			Kind: fault.Isolate,
			On:   pick(r, c.Nodes),
			For:  2 * table.LeaseDuration,
		})
		slices.SortStableFunc(p.Faults, func(a, b fault.Event) int { return cmp.Compare(a.At, b.At) })
	}
}

// householdWorkload is an independent part of the household topic, with a method for each phase of a run.
type householdWorkload interface {
	prepare(context.Context) error // before the faults
	run(context.Context) error     // under faults
	verify(context.Context) error  // after healing and garbage collection
}

// runHousehold runs a plan of the household topic.
func (sim *simulation) runHousehold() (err error) {
	c := &sim.plan.Config
	if sim.key, err = sim.w.MakeBucket(bucketName); err == nil && c.Household.Versioned {
		err = sim.w.SetVersioning(bucketName, bucket.Versioned)
	}
	if err != nil {
		return fmt.Errorf("make the bucket: %w", err)
	}
	all := sim.newHouseholdWorkloads()
	runPhase := func(phase func(householdWorkload, context.Context) error) error {
		return sim.w.Do(phaseTimeout, func(ctx context.Context) error {
			return rt.Each(ctx, sim.w.Env, "household", len(all), len(all),
				func(ctx context.Context, i int) error { return phase(all[i], ctx) })
		})
	}
	if err := errors.Join(runPhase(householdWorkload.prepare), sim.w.Sched.Run(propagationTime)); err != nil {
		return fmt.Errorf("prepare the household: %w", err)
	}

	sim.startedAt, sim.faults = sim.w.Sched.Now(), sim.w.InjectFaults(sim.plan.Faults)
	sim.w.Sched.After(c.Span, sim.faults.HealTemporary)
	err = runPhase(householdWorkload.run)
	if sim.Faults = sim.faults.Counts(); err != nil {
		return fmt.Errorf("workload: %w", err)
	}

	if err := errors.Join(sim.healAll(), scrubAndSettle(sim.w, sim.settleDuration())); err != nil {
		return err
	}
	differ, err := sim.w.AwaitReplicas(nil)
	sim.Violations = append(sim.Violations, differ...)
	return errors.Join(err, sim.checkIntegrity(), runPhase(householdWorkload.verify))
}

func (sim *simulation) newHouseholdWorkloads() []householdWorkload {
	named := func(name string) householdClient { return householdClient{sim, name, sim.w.Sched.Rand(name)} }
	var all []householdWorkload
	for i := range sim.plan.Config.Household.Browsers {
		all = append(all, &browsers{householdClient: named(fmt.Sprint("member", i))})
	}
	if len(all) == 0 {
		all = append(all, &guestUploads{householdClient: named("inbox")})
	}
	for i := range sim.plan.Config.Household.Accounts {
		all = append(all, &account{householdClient: named(fmt.Sprint("person", i))})
	}
	return all
}

// householdClient holds what all workloads of the household topic need.
type householdClient struct {
	*simulation
	name string // of the workload's user or folder
	rand *rand.Rand
}

func (c householdClient) anyNode() int { return c.rand.IntN(len(c.w.Machines)) }

// call runs a request on a node. The request goes on if the client stops waiting for it.
func (c householdClient) call(ctx context.Context, node int, f storeCall) error {
	c.Ops++
	ctx, cancel := c.w.Env.WithTimeout(ctx, householdTimeout)
	defer cancel()
	return c.onStore(ctx, node, f)
}

// pause waits for a random time below limit, and reports whether the phase with faults is still going on.
func (c householdClient) pause(ctx context.Context, limit time.Duration) bool {
	return c.w.Env.Sleep(ctx, time.Duration(c.rand.Int64N(int64(limit)))) == nil &&
		c.w.Sched.Now() < c.startedAt+c.plan.Config.Span
}

// roundTrip estimates the duration of one step of a protocol.
func (c householdClient) roundTrip() time.Duration {
	config := &c.plan.Config
	if config.Zones == 1 {
		return 2*config.IntraZoneDelay + config.CommitLatency
	}
	return 2*config.Delay + config.Jitter + config.CommitLatency
}

// drawTimeout returns the time after which a client disconnects. A third do so in the middle of the request,
// because the faults of a plan rarely fall between two particular steps.
func (c householdClient) drawTimeout() time.Duration {
	if c.rand.IntN(3) == 0 {
		return time.Duration(1 + c.rand.Int64N(int64(8*c.roundTrip())))
	}
	return householdTimeout
}

// race starts n requests at different nodes within two round trips, and returns the number that succeeded.
func (c householdClient) race(ctx context.Context, n int, request func(i, node int) error) (succeeded int) {
	nodes := c.rand.Perm(len(c.w.Machines))
	_ = rt.Each(ctx, c.w.Env, "racer", n, n, func(ctx context.Context, i int) error {
		c.pause(ctx, 2*c.roundTrip())
		if request(i, nodes[i]) == nil {
			succeeded++
		}
		return nil
	})
	return succeeded
}

func (c householdClient) report(kind check.ViolationKind, format string, args ...any) {
	c.Violations = append(c.Violations,
		check.Violation{Kind: kind, Key: c.name, Op: -1, By: -1, Text: fmt.Sprintf(format, args...)})
}
