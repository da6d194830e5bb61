package fault

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/netsim"
	"granary/sim/disk"
	"granary/sim/world"
)

// Injector carries out a plan. No other code may inject faults into its world.
//
// The state of the network and of every machine follows from the active events. It is computed again whenever
// an event begins or ends. So overlapping faults do not end each other.
type Injector struct {
	w      *world.World
	counts map[Kind]int
	active []*active
	lost   *world.Machine // the last machine whose store was lost or rolled back, and may not be complete yet
	busy   int            // running tasks of operators
	over   bool
}

// active is an event that has begun and not ended.
type active struct {
	Event
	off   bool          // of an intermittent fault: it is off now
	skew  time.Duration // of a clock that jumps: its current skew
	down  string        // Restarts: the machine that is down
	image world.Backup  // SetBack: the image to restore
	ticks int
}

// Start schedules the events of a plan on w, from now on.
func Start(w *world.World, plan []Event) *Injector {
	in := &Injector{w: w, counts: map[Kind]int{}}
	for _, e := range plan {
		w.Sched.After(e.At, func() { in.begin(e) })
	}
	return in
}

// Counts returns the number of faults of each kind that have happened.
func (in *Injector) Counts() map[Kind]int { return in.counts }

// Busy reports whether an operator is still reacting to a fault.
func (in *Injector) Busy() bool { return in.busy > 0 }

// begin starts a fault. It does nothing after the end of the plan, if the target does not exist, or if too
// many stores would be lost at once.
func (in *Injector) begin(e Event) {
	if in.over || !in.hits(e) || e.Kind == LostStore && !in.spares(in.machine(e.On)) {
		return
	}
	a := &active{Event: e}
	in.active = append(in.active, a)
	if e.Kind != SetBack { // which takes effect at its end, if at all
		in.counts[e.Kind]++
	}
	in.strike(a)
	in.settle()
	if e.For > 0 {
		in.w.Sched.After(e.For, func() { in.finish(a) })
	}
	if period := in.period(a); period > 0 {
		in.w.Sched.After(period, func() { in.tick(a, period) })
	}
}

// hits reports whether the targets of an event exist in the world. A plan that was shrunk may name nodes that
// it no longer has.
func (in *Injector) hits(e Event) bool {
	known := func(name string) bool {
		return name == "*" || name == "" || slices.ContainsFunc(in.w.Machines,
			func(m *world.Machine) bool { return m.Name == name || m.Zone == name })
	}
	return known(e.On) && known(e.To)
}

// setBackEvery is the time between two checks whether a machine may be rolled back.
const setBackEvery = time.Second

// finish ends a fault at its time. A rollback that is not allowed yet is postponed.
func (in *Injector) finish(a *active) {
	if a.Kind == SetBack && slices.Contains(in.active, a) && !in.setsBack(a) {
		in.w.Sched.After(setBackEvery, func() { in.finish(a) })
		return
	}
	in.end(a)
}

// setsBack reports whether the machine of a SetBack may be rolled back now. Every node that it may ask must
// be able to detect the rollback: each other machine has stored a later state of its store than the image has
// (core/cluster/membership, "Rollback detection"). After the detection the store is lost, so no other store may be
// lost at that time: see spares.
func (in *Injector) setsBack(a *active) bool {
	m := in.machine(a.On)
	known, err := in.w.HeardSince(m, a.image)
	in.check(a, err)
	return known && in.spares(m)
}

// end ends a fault, unless it has ended already.
func (in *Injector) end(a *active) {
	i := slices.Index(in.active, a)
	if i < 0 {
		return
	}
	in.active = slices.Delete(in.active, i, i+1)
	in.relieve(a)
	in.settle()
}

// Heal ends every fault except for the permanent ones. No event begins afterwards.
func (in *Injector) Heal() {
	in.over = true
	for _, a := range slices.Clone(in.active) {
		if a.For > 0 {
			in.end(a)
		}
	}
}

// HealAll ends every fault.
func (in *Injector) HealAll() {
	in.over = true
	for len(in.active) > 0 {
		in.end(in.active[len(in.active)-1])
	}
}

// period returns how often a fault changes by itself; 0: never.
func (in *Injector) period(a *active) time.Duration {
	switch a.Kind {
	case Flap:
		return max(time.Duration(a.Amount), time.Millisecond)
	case ClockJumps:
		return time.Second
	case Restarts:
		return max(a.For/time.Duration(2*len(in.w.Machines)), time.Millisecond)
	}
	return 0
}

func (in *Injector) tick(a *active, period time.Duration) {
	if !slices.Contains(in.active, a) {
		return
	}
	a.ticks++
	a.off = !a.off
	if a.Kind == ClockJumps {
		r := in.draw(a)
		a.skew = time.Duration(r.Int64N(2*a.Amount+1) - a.Amount)
	}
	if a.Kind == Restarts {
		a.down = ""
		order := rand.New(rand.NewPCG(uint64(a.Amount), 0x72)).Perm(len(in.w.Machines))
		if n := a.ticks / 2; a.ticks%2 == 1 && n < len(order) {
			a.down = in.w.Machines[order[n]].Name
		}
	}
	in.settle()
	in.w.Sched.After(period, func() { in.tick(a, period) })
}

// draw returns the random stream of an event at its current tick.
func (in *Injector) draw(a *active) *rand.Rand {
	return in.w.Sched.Rand(fmt.Sprintf("fault %v tick %d", a.Event, a.ticks))
}

func (in *Injector) check(a *active, err error) {
	if err != nil {
		in.w.Sched.Fail(fmt.Errorf("fault %v: %w", a.Event, err))
	}
}

func (in *Injector) machine(name string) *world.Machine {
	for _, m := range in.w.Machines {
		if m.Name == name {
			return m
		}
	}
	return nil
}

// strike applies the effect that a fault has once, at its beginning.
func (in *Injector) strike(a *active) {
	m := in.machine(a.On)
	switch a.Kind {
	case TornWrite:
		m.Disk.Interrupt = func() { in.w.Crash(m) }
	case SyncFailure:
		m.Disk.FailSync(int(a.Amount))
	case FullDisk:
		m.Disk.Capacity = m.Disk.Used() + a.Amount*disk.PageSize
	case Misdirect:
		m.Disk.MisdirectNext += int(a.Amount)
	case Rot, BadSector:
		r := in.draw(a)
		for range a.Amount {
			if h, ok := m.Disk.Pick(r); ok && a.Kind == Rot {
				m.Disk.FlipBit(h, r.Uint64())
			} else if ok {
				m.Disk.BreakSector(h)
			}
		}
	case RowRot:
		r := in.draw(a)
		for i := range a.Amount {
			if i < valueFlipsMax {
				m.RotRow(r)
			} else {
				m.RotRowKey(r)
			}
		}
	case LostBlocks:
		in.w.Kill(m)
		in.w.LoseBlocks(m)
	case LostStore:
		in.lost = m
		in.w.Kill(m)
	case LayoutChange:
		in.operate(a, "stage", func(ctx context.Context, c *membership.Cluster) error {
			return c.Stage(ctx, layout.Role{Node: m.ID, Zone: layout.ZoneName(m.Zone),
				Capacity: uint64(a.Amount) << 30})
		})
	case SetBack:
		a.image = m.Backup()
	}
}

// spares reports whether a machine may lose its store now. Two conditions hold then. The last machine whose
// store was lost or rolled back has caught up. All other storing nodes hold what the version that is read
// gives them. Otherwise two of three replicas could lack an acknowledged write.
func (in *Injector) spares(m *world.Machine) bool {
	if in.lost != nil && in.lost != m && !(in.lost.Trusted() && in.lost.Whole()) {
		return false
	}
	var newest membership.Status
	for _, other := range in.w.Machines {
		if other.Down() {
			continue
		}
		if s := other.Node.Cluster().Status(); s.Layout != nil && (newest.Layout == nil ||
			s.Layout.Number > newest.Layout.Number) {
			newest = s
		}
	}
	if newest.Layout == nil {
		return false
	}
	read := newest.Layout
	if newest.Before != nil {
		read = newest.Before
	}
	for _, n := range newest.Nodes {
		role, ok := read.Role(n.ID)
		if ok && role.Stores() && n.ID != m.ID && (n.Since > read.Number || read.Number > n.Synced) {
			return false
		}
	}
	return true
}

// relieve undoes the effect of strike, as far as possible.
func (in *Injector) relieve(a *active) {
	m := in.machine(a.On)
	switch a.Kind {
	case TornWrite:
		m.Disk.Interrupt = nil
	case SyncFailure:
		m.Disk.HealSync()
		in.w.Kill(m) // its disk refuses writes until it is opened again
	case FullDisk:
		m.Disk.Capacity = 0
	case Misdirect:
		m.Disk.MisdirectNext = 0
	case DeadDisk:
		in.w.Kill(m)
	case LostStore:
		if !in.spares(m) {
			break // the layout has changed meanwhile
		}
		in.w.LoseStore(m)
		in.later(func(ctx context.Context) error { return in.w.Rejoin(ctx, m) }, func(err error) {
			in.check(a, err)
		})
	case SetBack:
		if !in.setsBack(a) {
			break // the plan ended before the rollback was allowed
		}
		in.lost = m
		in.counts[SetBack]++
		in.w.Kill(m)
		in.w.SetBack(m, a.image)
	case LayoutChange:
		in.operate(a, "apply", func(ctx context.Context, c *membership.Cluster) error {
			before := c.LayoutNumber()
			after, err := c.Apply(ctx)
			in.w.Env.Sometimes("a layout was applied under faults", err == nil && after > before)
			return err
		})
	}
}

// operate simulates an operator's command at a machine that is up. It may fail, for example if the machine is
// cut off, or if a layout change is in progress.
func (in *Injector) operate(a *active, what string, f func(context.Context, *membership.Cluster) error) {
	var up []*world.Machine
	for _, m := range in.w.Machines {
		if !m.Down() {
			up = append(up, m)
		}
	}
	if len(up) == 0 {
		return
	}
	r := in.w.Sched.Rand(fmt.Sprintf("fault %v %s", a.Event, what))
	at := up[r.IntN(len(up))]
	in.later(func(ctx context.Context) error { return in.w.Operate(ctx, at, f) }, func(err error) {
		if err != nil {
			in.w.Env.Info("an operator failed", "fault", a.Event.String(), "at", at.Name, "error", err)
		}
	})
}

// later runs f in a task, and passes its error to ended.
func (in *Injector) later(f func(ctx context.Context) error, ended func(error)) {
	in.busy++
	in.w.Env.Go("fault", func() {
		ended(f(in.w.Env.Background()))
		in.busy--
	})
}

// settle brings the world into the state that the active events require.
func (in *Injector) settle() {
	in.network()
	for _, m := range in.w.Machines {
		in.settleMachine(m)
	}
}

func (in *Injector) network() {
	model := in.w.Net.Model()
	model.Clear()
	for _, a := range in.active {
		switch {
		case a.Kind == Isolate, a.Kind == Partition, a.Kind == Flap && !a.off:
			in.check(a, model.Isolate(a.On))
		case a.Kind == OneWay:
			in.check(a, model.CutOneWay(a.On, a.To))
		case a.Kind == Latency || a.Kind == Loss:
			in.check(a, model.Degrade(a.On, a.To, in.extra(a.On, a.To)))
		}
	}
}

// fate is the state that the active events require of a machine.
type fate struct {
	cut, killed, paused bool // down by a power cut, or by a kill
	skew                time.Duration
	slow                int64
	dead, syncFails     bool
}

func (in *Injector) fate(m *world.Machine) (f fate) {
	f.slow = 1
	for _, a := range in.active {
		if a.Kind == ZoneLoss && a.On == m.Zone {
			f.cut = true
		}
		f.killed = f.killed || a.Kind == Restarts && a.down == m.Name
		if a.On != m.Name {
			continue
		}
		switch a.Kind {
		case Crash:
			f.cut = true
		case Kill, LostStore:
			f.killed = true
		case Pause:
			f.paused = true
		case Clock:
			f.skew = time.Duration(a.Amount)
		case ClockJumps:
			f.skew = a.skew
		case SlowDisk:
			f.slow = max(f.slow, a.Amount)
		case DeadDisk:
			f.dead = true
		case StoreFailure:
			f.syncFails = true
		}
	}
	return f
}

func (in *Injector) settleMachine(m *world.Machine) {
	f := in.fate(m)
	m.SetWall(f.skew)
	m.Disk.Slow, m.Disk.Dead = f.slow, f.dead
	m.FailSync(f.syncFails)
	switch {
	case f.cut:
		in.w.Crash(m)
	case f.killed:
		in.w.Kill(m)
	default:
		in.w.Start(m)
	}
	m.SetPaused(f.paused)
}

// extra returns the sum of what all active events add to a path.
func (in *Injector) extra(from, to string) (x netsim.Extra) {
	for _, a := range in.active {
		switch {
		case a.On != from || a.To != to:
		case a.Kind == Latency:
			x.Delay += time.Duration(a.Amount)
		case a.Kind == Loss:
			x.Loss = min(x.Loss+netsim.Loss(a.Amount), netsim.Certain)
		}
	}
	return x
}
