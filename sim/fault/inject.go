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
	"granary/sim/net"
	"granary/sim/world"
)

// Injector executes a fault plan. It must be the only source of faults in its world.
//
// The state of the network and of every machine is recomputed from the set of active faults whenever a fault
// begins or ends, so the end of one fault does not cancel an overlapping one.
type Injector struct {
	w      *world.World
	counts map[Kind]int
	active []*activeFault
	// the machine that most recently lost or rolled back its store; it may still be catching up
	recovering    *world.Machine
	operatorTasks int // number of simulated operator tasks in progress
	healed        bool
}

// activeFault is the state of a fault that has begun and not yet ended.
type activeFault struct {
	Event
	off   bool          // Flap: the zone is currently connected
	skew  time.Duration // ClockJumps: the current clock offset
	down  string        // Restarts: the machine that is down
	image world.Backup  // Rollback: the image to restore
	ticks int
}

// Start schedules the events of a plan on w, relative to the current virtual time.
func Start(w *world.World, plan []Event) *Injector {
	in := &Injector{w: w, counts: map[Kind]int{}}
	for _, e := range plan {
		w.Sched.After(e.At, func() { in.beginFault(e) })
	}
	return in
}

// Counts returns the number of faults of each kind that have happened.
func (in *Injector) Counts() map[Kind]int { return in.counts }

// OperatorBusy reports whether a simulated operator command started by a fault, such as a layout change or a
// rejoin, is still running.
func (in *Injector) OperatorBusy() bool { return in.operatorTasks > 0 }

// beginFault starts a fault. The fault is skipped if healing has begun, if its target does not exist, or if
// too many stores would be lost at once.
func (in *Injector) beginFault(e Event) {
	if in.healed || !in.targetsExist(e) || e.Kind == LostStore && !in.canLoseStore(in.machineByName(e.On)) {
		return
	}
	a := &activeFault{Event: e}
	in.active = append(in.active, a)
	if e.Kind != Rollback { // a rollback is counted when it takes effect, at its end
		in.counts[e.Kind]++
	}
	in.applyOnset(a)
	in.applyActiveFaults()
	if e.For > 0 {
		in.w.Sched.After(e.For, func() { in.expireFault(a) })
	}
	if period := in.tickInterval(a); period > 0 {
		in.w.Sched.After(period, func() { in.advanceIntermittentFault(a, period) })
	}
}

// targetsExist reports whether the event's targets exist in the world. A shrunk plan may refer to nodes that
// have been removed.
func (in *Injector) targetsExist(e Event) bool {
	known := func(name string) bool {
		return name == "*" || name == "" || slices.ContainsFunc(in.w.Machines,
			func(m *world.Machine) bool { return m.Name == name || m.Zone == name })
	}
	if f, _ := e.Kind.lookupInfo(); f.target == natZone {
		return slices.Contains(in.natZones(), e.On)
	}
	return known(e.On) && known(e.To)
}

func (in *Injector) natZones() []string {
	return Constraints{Topology: in.w.Net.Model().Topology()}.natZones()
}

// rollbackPollInterval is the interval between checks of whether a machine may be rolled back.
const rollbackPollInterval = time.Second

// expireFault ends a fault whose duration has elapsed. A rollback that is not yet safe is postponed.
func (in *Injector) expireFault(a *activeFault) {
	if a.Kind == Rollback && slices.Contains(in.active, a) && !in.canRollBack(a) {
		in.w.Sched.After(rollbackPollInterval, func() { in.expireFault(a) })
		return
	}
	in.endFault(a)
}

// canRollBack reports whether the machine of a Rollback fault may be rolled back now. Any peer it could ask
// must be able to detect the rollback, so every other machine must have persisted a later state of its store
// than the image contains (core/cluster/membership, "Rollback detection"). Because a detected rollback counts
// as a lost store, canLoseStore must hold as well.
func (in *Injector) canRollBack(a *activeFault) bool {
	m := in.machineByName(a.On)
	known, err := in.w.RollbackDetectable(m, a.image)
	in.failOnError(a, err)
	return known && in.canLoseStore(m)
}

// endFault ends a fault if it is still active.
func (in *Injector) endFault(a *activeFault) {
	i := slices.Index(in.active, a)
	if i < 0 {
		return
	}
	in.active = slices.Delete(in.active, i, i+1)
	in.applyRecovery(a)
	in.applyActiveFaults()
}

// HealTemporary ends all temporary faults and prevents further faults from starting. Permanent faults remain.
func (in *Injector) HealTemporary() {
	in.healed = true
	for _, a := range slices.Clone(in.active) {
		if a.For > 0 {
			in.endFault(a)
		}
	}
}

// HealAll ends every fault.
func (in *Injector) HealAll() {
	in.healed = true
	for len(in.active) > 0 {
		in.endFault(in.active[len(in.active)-1])
	}
}

// tickInterval returns the interval at which an intermittent fault changes state, or 0 for a constant fault.
func (in *Injector) tickInterval(a *activeFault) time.Duration {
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

func (in *Injector) advanceIntermittentFault(a *activeFault, period time.Duration) {
	if !slices.Contains(in.active, a) {
		return
	}
	a.ticks++
	a.off = !a.off
	if a.Kind == ClockJumps {
		r := in.randFor(a)
		a.skew = time.Duration(r.Int64N(2*a.Amount+1) - a.Amount)
	}
	if a.Kind == Restarts {
		a.down = ""
		order := rand.New(rand.NewPCG(uint64(a.Amount), 0x72)).Perm(len(in.w.Machines))
		if n := a.ticks / 2; a.ticks%2 == 1 && n < len(order) {
			a.down = in.w.Machines[order[n]].Name
		}
	}
	in.applyActiveFaults()
	in.w.Sched.After(period, func() { in.advanceIntermittentFault(a, period) })
}

// randFor returns a random generator determined by the seed, the fault and the number of times the fault has
// changed state.
func (in *Injector) randFor(a *activeFault) *rand.Rand {
	return in.w.Sched.Rand(fmt.Sprintf("fault %v tick %d", a.Event, a.ticks))
}

func (in *Injector) failOnError(a *activeFault, err error) {
	if err != nil {
		in.w.Sched.Fail(fmt.Errorf("fault %v: %w", a.Event, err))
	}
}

func (in *Injector) machineByName(name string) *world.Machine {
	for _, m := range in.w.Machines {
		if m.Name == name {
			return m
		}
	}
	return nil
}

// applyOnset applies the one-time effect of a fault when it begins.
func (in *Injector) applyOnset(a *activeFault) {
	m := in.machineByName(a.On)
	switch a.Kind {
	case Renumber:
		in.failOnError(a, in.w.Net.ChangePublicAddress(a.On))
	case TornWrite:
		m.Disk.Interrupt = func() { in.w.Crash(m) }
	case SyncFailure:
		m.Disk.FailNthSync(int(a.Amount))
	case FullDisk:
		m.Disk.Capacity = m.Disk.UsedBytes() + a.Amount*disk.PageSize
	case MisdirectedWrite:
		m.Disk.MisdirectNext += int(a.Amount)
	case BitRot, BadSector:
		r := in.randFor(a)
		for range a.Amount {
			if h, ok := m.Disk.RandomFile(r); ok && a.Kind == BitRot {
				m.Disk.FlipBit(h, r.Uint64())
			} else if ok {
				m.Disk.BreakSector(h)
			}
		}
	case RowRot:
		r := in.randFor(a)
		for i := range a.Amount {
			if i < valueFlipsMax {
				m.CorruptRow(r)
			} else {
				m.CorruptRowKey(r)
			}
		}
	case LostBlocks:
		in.w.Kill(m)
		in.w.LoseBlocks(m)
	case LostStore:
		in.recovering = m
		in.w.Kill(m)
	case LayoutChange:
		in.runOperatorCommand(a, "stage", func(ctx context.Context, c *membership.Cluster) error {
			return c.StageRole(ctx, layout.Role{Node: m.ID, Zone: layout.ZoneName(m.Zone),
				Capacity: uint64(a.Amount) << 30})
		})
	case Rollback:
		a.image = m.Backup()
	}
}

// canLoseStore reports whether m may lose its store now. This requires that the machine that last lost or
// rolled back its store has caught up, and that all other storage nodes are in sync with the layout version
// used for reads. Otherwise two of three replicas could lack an acknowledged write. To rejoin, m also needs
// another machine that it can dial.
func (in *Injector) canLoseStore(m *world.Machine) bool {
	if len(in.w.Inviters(m)) == 0 {
		return false
	}
	if in.recovering != nil && in.recovering != m && !(in.recovering.RollbackChecked() && in.recovering.InSync()) {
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
		if ok && role.IsStorageNode() && n.ID != m.ID && (n.Since > read.Number || read.Number > n.Synced) {
			return false
		}
	}
	return true
}

// applyRecovery applies the one-time effect of a fault's end, undoing applyOnset where possible.
func (in *Injector) applyRecovery(a *activeFault) {
	m := in.machineByName(a.On)
	switch a.Kind {
	case TornWrite:
		m.Disk.Interrupt = nil
	case SyncFailure:
		m.Disk.CancelSyncFailure()
		in.w.Kill(m) // the disk rejects writes until it is reopened
	case FullDisk:
		m.Disk.Capacity = 0
	case MisdirectedWrite:
		m.Disk.MisdirectNext = 0
	case DeadDisk:
		in.w.Kill(m)
	case LostStore:
		if !in.canLoseStore(m) {
			break // the layout has changed meanwhile
		}
		in.w.LoseStore(m)
		in.startOperatorTask(func(ctx context.Context) error { return in.w.Rejoin(ctx, m) }, func(err error) {
			in.failOnError(a, err)
		})
	case Rollback:
		if !in.canRollBack(a) {
			break // the plan ended before the rollback was allowed
		}
		in.recovering = m
		in.counts[Rollback]++
		in.w.Kill(m)
		in.w.RollBack(m, a.image)
	case LayoutChange:
		in.runOperatorCommand(a, "apply", func(ctx context.Context, c *membership.Cluster) error {
			before := c.LayoutNumber()
			after, err := c.ApplyStaged(ctx)
			in.w.Env.Sometimes("a layout was applied under faults", err == nil && after > before)
			return err
		})
	}
}

// runOperatorCommand simulates an operator's command on a random running machine. The command may fail, for example
// if the machine is partitioned or a layout migration is in progress.
func (in *Injector) runOperatorCommand(a *activeFault, command string,
	f func(context.Context, *membership.Cluster) error) {
	var up []*world.Machine
	for _, m := range in.w.Machines {
		if !m.Down() {
			up = append(up, m)
		}
	}
	if len(up) == 0 {
		return
	}
	r := in.w.Sched.Rand(fmt.Sprintf("fault %v %s", a.Event, command))
	at := up[r.IntN(len(up))]
	in.startOperatorTask(func(ctx context.Context) error { return in.w.WithCluster(ctx, at, f) }, func(err error) {
		if err != nil {
			in.w.Env.Info("an operator failed", "fault", a.Event.String(), "at", at.Name, "error", err)
		}
	})
}

// startOperatorTask runs f in an operator task and passes its result to onDone.
func (in *Injector) startOperatorTask(f func(ctx context.Context) error, onDone func(error)) {
	in.operatorTasks++
	in.w.Env.Go("fault", func() {
		onDone(f(in.w.Env.Background()))
		in.operatorTasks--
	})
}

// applyActiveFaults updates the network and all machines to match the active faults.
func (in *Injector) applyActiveFaults() {
	in.applyNetworkFaults()
	for _, m := range in.w.Machines {
		in.applyMachineFaults(m)
	}
}

func (in *Injector) applyNetworkFaults() {
	model := in.w.Net.Model()
	model.ClearFaults()
	for _, a := range in.active {
		switch {
		case a.Kind == Isolate, a.Kind == Partition, a.Kind == Flap && !a.off:
			in.failOnError(a, model.Isolate(a.On))
		case a.Kind == OneWay:
			in.failOnError(a, model.CutOneWay(a.On, a.To))
		case a.Kind == Latency || a.Kind == PacketLoss:
			in.failOnError(a, model.Degrade(a.On, a.To, in.pathDegradation(a.On, a.To)))
		}
	}
	for _, zone := range in.natZones() {
		timeout := net.DefaultNATTimeout
		for _, a := range in.active {
			if a.Kind == NATTimeout && a.On == zone {
				timeout = min(timeout, time.Duration(a.Amount))
			}
		}
		if err := in.w.Net.SetNATTimeout(zone, timeout); err != nil {
			in.w.Sched.Fail(err)
		}
	}
}

// machineState is the state of a machine implied by the active faults.
type machineState struct {
	poweredOff, killed, paused bool // the node is stopped by a power cut, a kill or a pause
	skew                       time.Duration
	slow                       int64
	dead, syncFails            bool
}

func (in *Injector) machineStateFromFaults(m *world.Machine) (f machineState) {
	f.slow = 1
	for _, a := range in.active {
		if a.Kind == ZoneLoss && a.On == m.Zone {
			f.poweredOff = true
		}
		f.killed = f.killed || a.Kind == Restarts && a.down == m.Name
		if a.On != m.Name {
			continue
		}
		switch a.Kind {
		case Crash:
			f.poweredOff = true
		case Kill, LostStore:
			f.killed = true
		case Pause:
			f.paused = true
		case ClockSkew:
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

func (in *Injector) applyMachineFaults(m *world.Machine) {
	f := in.machineStateFromFaults(m)
	m.SetWallOffset(f.skew)
	m.Disk.Slow, m.Disk.Dead = f.slow, f.dead
	m.FailSync(f.syncFails)
	switch {
	case f.poweredOff:
		in.w.Crash(m)
	case f.killed:
		in.w.Kill(m)
	default:
		in.w.BootIfDown(m)
	}
	m.SetPaused(f.paused)
}

// pathDegradation returns the total delay and packet loss that the active faults add to a path.
func (in *Injector) pathDegradation(from, to string) (x netsim.Degradation) {
	for _, a := range in.active {
		switch {
		case a.On != from || a.To != to:
		case a.Kind == Latency:
			x.Delay += time.Duration(a.Amount)
		case a.Kind == PacketLoss:
			x.Loss = min(x.Loss+netsim.LossRate(a.Amount), netsim.TotalLoss)
		}
	}
	return x
}
