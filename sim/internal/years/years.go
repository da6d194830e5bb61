// Package years runs a simulated cluster for years with the timings of production, and checks that its last year is
// no larger and no busier than its first. See sim/DESIGN.md.
package years

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"granary/core/cluster/membership"
	"granary/core/store/table"
	"granary/netsim"
	"granary/sim/check"
	"granary/sim/fault"
	"granary/sim/machine"
	"granary/sim/net"
	"granary/sim/sched"
	"granary/sim/world"
)

const (
	day = 24 * time.Hour
	// FortnightsPerYear is the number of fortnights with clients in a full year. quietTime completes it.
	FortnightsPerYear = 24
	quietTime         = 29 * day
	// Time passes in hops, in each of which the machines are paused and then run for awakeTime. An overdue timer
	// fires only once, so the stages of garbage collection need a hop each.
	hopsPerFortnight = 5
	quietHops        = 10
	awakeTime        = 20 * time.Second
	// stepTimeout bounds the simulated time of an operation with its retries, and of a recovery.
	stepTimeout = 30 * time.Minute
	capacity    = 1 << 40
)

// Options select a run, which they determine completely.
type Options struct {
	Seed       uint64
	Years      int  // at least 2
	Fortnights int  // per year; fewer than FortnightsPerYear shorten the years, but omit none of their events
	DisableGC  bool // the run must then fail
	// Log, if not nil, receives the nodes' log lines.
	Log func(sched.LogLine)
}

// simulation is a cluster of three storage nodes and a gateway. The first node is never restarted, so that it
// accumulates any leak of memory.
type simulation struct {
	Options
	w      *world.World
	random *rand.Rand
	away   *world.Machine // switched off for months, or nil
	clients
}

// Run simulates the years, and returns the measurements at the end of each. Report.Growth judges them.
//
// Errors: an operation or a recovery failed, data was lost, a deleted key was accepted, or a store is unsound.
func Run(o Options) (*Report, error) {
	report := &Report{fortnights: o.Fortnights}
	if o.Years < 2 || o.Fortnights < 1 {
		return report, errors.New("want at least two years of at least one fortnight")
	}
	options := world.DefaultOptions(o.Seed,
		netsim.UniformTopology("years", 4, 1, netsim.Path{Delay: 10 * time.Millisecond}, netsim.Path{}))
	options.Gateways = []string{"d1"}
	options.Capacity = capacity
	options.Sched.Log = o.Log
	if !o.DisableGC {
		options.GC = table.GCForRequestMax(table.RequestMax)
	}
	w, err := world.New(options)
	if err != nil {
		return report, err
	}
	defer w.Close()
	s := &simulation{Options: o, w: w, random: w.Sched.Rand("years")}
	if err := inOrder(w.FormCluster, s.createBuckets); err != nil {
		return report, err
	}
	for year := 1; year <= o.Years; year++ {
		measure := func() error {
			sample, err := s.measure()
			report.years = append(report.years, sample)
			return err
		}
		if err := inOrder(s.runYear, measure, s.checkStores); err != nil {
			return report, fmt.Errorf("year %d, at %v: %w", year, w.Sched.Now(), err)
		}
	}
	return report, nil
}

// inOrder runs steps until one fails.
func inOrder(steps ...func() error) (err error) {
	for i := 0; i < len(steps) && err == nil; i++ {
		err = steps[i]()
	}
	return err
}

// runYear runs the fortnights with the yearly events between them, and then leaves the cluster alone for a month.
func (s *simulation) runYear() error {
	restored := s.pickMachine(len(s.w.Machines))
	image := restored.Backup()
	events := []struct {
		eighths int // of the year
		name    string
		run     func() error
	}{
		{1, "switch a node off", s.switchOff},
		{4, "switch it on again", s.switchOn},
		{5, "restore a snapshot", func() error { return s.restore(restored, image) }},
		{6, "boot with a wrong clock", s.bootWithWrongClock},
		{7, "replace a node", s.replaceNode},
	}
	for i := range s.Fortnights {
		for _, e := range events {
			if e.eighths*s.Fortnights/8 == i {
				if err := e.run(); err != nil {
					return fmt.Errorf("%s: %w", e.name, err)
				}
			}
		}
		if err := s.runFortnight(); err != nil {
			return fmt.Errorf("fortnight %d: %w", i+1, err)
		}
	}
	return s.passTime(quietTime, quietHops)
}

// pickMachine returns one of the first n machines, except the very first.
func (s *simulation) pickMachine(n int) *world.Machine { return s.w.Machines[1+s.random.IntN(n-1)] }

// runFortnight runs the clients under a fault, and lets two weeks pass.
func (s *simulation) runFortnight() error {
	kinds := []fault.Kind{fault.Crash, fault.Kill, fault.Pause, fault.Isolate, fault.TornWrite, fault.StoreFailure}
	var plan []fault.Event
	if m := s.pickMachine(len(s.w.Machines)); m != s.away {
		plan = []fault.Event{{
			At:   time.Duration(s.random.Int64N(int64(4 * time.Second))),
			On:   m.Name,
			Kind: kinds[s.random.IntN(len(kinds))],
			For:  time.Duration(1+s.random.IntN(10)) * time.Second,
		}}
	}
	s.w.InjectFaults(plan)
	return inOrder(func() error { return s.w.Do(stepTimeout, s.runClients) },
		func() error { return s.w.Sched.Run(awakeTime) },
		func() error { return s.passTime(14*day, hopsPerFortnight) })
}

// passTime lets d pass in hops. The machines are paused and not stopped, because the purge delay runs on the compliance
// clock, which stands still while all are off.
func (s *simulation) passTime(d time.Duration, hops int) (err error) {
	for i := 0; i < hops && err == nil; i++ {
		err = errors.Join(s.w.SkipTime(d/time.Duration(hops)-awakeTime), s.w.Sched.Run(awakeTime))
	}
	return err
}

func (s *simulation) switchOff() error {
	s.away = s.pickMachine(len(s.w.Machines))
	s.w.Crash(s.away)
	return nil
}

func (s *simulation) switchOn() error {
	m := s.away
	s.away = nil
	return s.boot(m)
}

// boot starts a machine, offers it the deleted keys while it catches up, and waits until it is in sync.
func (s *simulation) boot(m *world.Machine) error {
	s.w.BootIfDown(m)
	return inOrder(func() error { return s.tryDeletedKeys(m) }, s.awaitSync)
}

func (s *simulation) awaitSync() error {
	for deadline := s.w.Sched.Now() + stepTimeout; s.w.Sched.Now() < deadline; {
		if err := s.w.Sched.Run(5 * time.Second); err != nil || s.w.LayoutSettled() {
			return err
		}
	}
	return fmt.Errorf("the nodes do not get in sync:%s", s.w.DescribeMigration())
}

func (s *simulation) restore(m *world.Machine, image machine.Backup) error {
	s.w.Crash(m)
	s.w.RollBack(m, image)
	return s.boot(m)
}

// bootWithWrongClock restarts a machine with a clock that is up to 50 years off, until a time server answers.
func (s *simulation) bootWithWrongClock() error {
	m := s.pickMachine(len(s.w.Machines))
	s.w.Crash(m)
	m.SetWallOffset(time.Duration(s.random.IntN(36500)-18250) * day)
	err := s.boot(m)
	m.SetWallOffset(0)
	return errors.Join(err, s.w.Sched.Run(awakeTime))
}

// replaceNode destroys a storage node, removes it, and sets up a new one at its address.
func (s *simulation) replaceNode() error {
	m := s.pickMachine(len(s.w.Machines) - 1)
	old := m.ID
	s.w.Crash(m)
	s.w.LoseStore(m)
	m.Identity.Seed[16]++
	m.ID = net.NodeIDOf(m.Identity)
	s.w.Boot(m)
	remove := func(ctx context.Context, c *membership.Cluster) error {
		_, err := c.Remover().RemoveNow(ctx, old)
		return err
	}
	err := s.w.Do(stepTimeout, func(ctx context.Context) error {
		return inOrder(func() error { return s.w.WithCluster(ctx, s.w.Machines[0], remove) },
			func() error { return s.w.Rejoin(ctx, m) },
			func() error { return s.w.Resize(ctx, m, capacity) })
	})
	if err != nil {
		return err
	}
	return s.boot(m)
}

// checkStores reads all objects back, and runs the offline check and the leak check of the campaigns.
func (s *simulation) checkStores() error {
	found, err := s.w.CheckIntegrity()
	if err == nil && !s.DisableGC { // without it, the comparison of the years is what must fail
		var all []check.NodeInventory
		all, err = s.w.Inventories()
		found = append(found, check.Leaks(all)...)
	}
	if err == nil && len(found) > 0 {
		err = fmt.Errorf("%d violations, such as %v", len(found), found[0])
	}
	return errors.Join(err, s.w.Do(stepTimeout, s.readBack))
}
