package fault

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/netsim"
	"granary/sim/disk"
	"granary/sim/machine"
	"granary/sim/net"
)

// Injector executes a fault plan. It must be the only source of faults in its cluster.
//
// The state of the network and of every machine is recomputed from the set of active faults whenever a fault
// begins or ends, so the end of one fault does not cancel an overlapping one.
type Injector struct {
	cluster   *machine.Cluster
	extension Extension // may be nil
	counts    map[Kind]int
	active    []*activeFault
	healed    bool
}

// Extension adapts an Injector to the system under test. It implements the kinds of faults that have no
// meaning without that system (see KindInfo.NeedsExtension), and keeps data loss within the limits that the
// system claims to survive. Its methods run between tasks and must not block.
type Extension interface {
	// ToleratesLoss reports whether m may now lose its store or, if image is not nil, be rolled back to image.
	// Otherwise a lost store is skipped, and a rollback is postponed.
	ToleratesLoss(m *machine.Machine, image *machine.Backup) bool
	// Begin is called when a fault of any kind has begun. m is the machine that e.On names, or nil. r is
	// determined by the seed and the event.
	Begin(e Event, m *machine.Machine, r *rand.Rand)
	// End is called when a fault has ended, before a stopped machine boots again. It is not called for data
	// loss that ToleratesLoss has prevented.
	End(e Event, m *machine.Machine)
}

// activeFault is the state of a fault that has begun and not yet ended.
type activeFault struct {
	Event
	off   bool           // Flap: the zone is currently connected
	skew  time.Duration  // ClockJumps: the current clock offset
	down  string         // Restarts: the machine that is down
	image machine.Backup // Rollback: the image to restore
	ticks int
}

// Start schedules the events of a plan on c, relative to the current virtual time. If x is nil, all data loss
// is tolerated, and an event that needs an extension fails the run.
func Start(c *machine.Cluster, plan []Event, x Extension) *Injector {
	in := &Injector{cluster: c, extension: x, counts: map[Kind]int{}}
	for _, e := range plan {
		if info, _ := e.Kind.lookupInfo(); info.NeedsExtension && x == nil {
			c.Sched.Fail(fmt.Errorf("fault %v: the system under test has no fault.Extension", e))
		}
		e.schedule(c.Sched, c.Net.Model().Topology(), in.beginFault)
	}
	return in
}

// Counts returns the number of faults of each kind that have happened.
func (in *Injector) Counts() map[Kind]int { return in.counts }

// IsActive reports whether a fault of the given kind and target has begun and not yet ended.
func (in *Injector) IsActive(k Kind, on string) bool {
	return slices.ContainsFunc(in.active, func(a *activeFault) bool { return a.Kind == k && a.On == on })
}

// beginFault starts a fault. The fault is skipped if healing has begun, if its target does not exist, or if
// too many stores would be lost at once.
func (in *Injector) beginFault(e Event) {
	if in.healed || !in.targetsExist(e) || (e.Kind == LostStore && !in.toleratesLoss(e, nil)) {
		return
	}
	a := &activeFault{Event: e}
	in.active = append(in.active, a)
	if e.Kind != Rollback { // a rollback is counted when it takes effect, at its end
		in.counts[e.Kind]++
	}
	in.applyOnset(a)
	if in.extension != nil {
		in.extension.Begin(e, in.cluster.MachineNamed(e.On), in.randFor(a))
	}
	in.applyActiveFaults()
	if e.For > 0 {
		in.cluster.Sched.After(e.For, func() { in.expireFault(a) })
	}
	if period := in.tickInterval(a); period > 0 {
		in.cluster.Sched.After(period, func() { in.advanceIntermittentFault(a, period) })
	}
}

// targetsExist reports whether the event's targets exist in the cluster. A shrunk plan may refer to nodes that
// have been removed.
func (in *Injector) targetsExist(e Event) bool {
	known := func(name string) bool {
		return name == "*" || name == "" || slices.ContainsFunc(in.cluster.Machines,
			func(m *machine.Machine) bool { return m.Name == name || m.Zone == name })
	}
	if f, _ := e.Kind.lookupInfo(); f.target == natZone {
		return slices.Contains(in.natZones(), e.On)
	}
	return known(e.On) && known(e.To)
}

func (in *Injector) natZones() []string {
	return Constraints{Topology: in.cluster.Net.Model().Topology()}.natZones()
}

// rollbackPollInterval is the interval between checks of whether a machine may be rolled back.
const rollbackPollInterval = time.Second

// expireFault ends a fault whose duration has elapsed. A rollback that is not yet safe is postponed.
func (in *Injector) expireFault(a *activeFault) {
	if a.Kind == Rollback && slices.Contains(in.active, a) && !in.toleratesLoss(a.Event, &a.image) {
		in.cluster.Sched.After(rollbackPollInterval, func() { in.expireFault(a) })
		return
	}
	in.endFault(a)
}

// toleratesLoss reports whether the machine of e may now lose its store, or be rolled back to image.
func (in *Injector) toleratesLoss(e Event, image *machine.Backup) bool {
	return in.extension == nil || in.extension.ToleratesLoss(in.cluster.MachineNamed(e.On), image)
}

// endFault ends a fault if it is still active.
func (in *Injector) endFault(a *activeFault) {
	i := slices.Index(in.active, a)
	if i < 0 {
		return
	}
	in.active = slices.Delete(in.active, i, i+1)
	if in.applyRecovery(a) && in.extension != nil {
		in.extension.End(a.Event, in.cluster.MachineNamed(a.On))
	}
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
		return max(a.For/time.Duration(2*len(in.cluster.Machines)), time.Millisecond)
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
		order := rand.New(rand.NewPCG(uint64(a.Amount), 0x72)).Perm(len(in.cluster.Machines))
		if n := a.ticks / 2; a.ticks%2 == 1 && n < len(order) {
			a.down = in.cluster.Machines[order[n]].Name
		}
	}
	in.applyActiveFaults()
	in.cluster.Sched.After(period, func() { in.advanceIntermittentFault(a, period) })
}

// randFor returns a random generator determined by the seed, the fault and the number of times the fault has
// changed state.
func (in *Injector) randFor(a *activeFault) *rand.Rand {
	return in.cluster.Sched.Rand(fmt.Sprintf("fault %v tick %d", a.Event, a.ticks))
}

func (in *Injector) failOnError(a *activeFault, err error) {
	if err != nil {
		in.cluster.Sched.Fail(fmt.Errorf("fault %v: %w", a.Event, err))
	}
}

// applyOnset applies the one-time effect of a fault when it begins.
func (in *Injector) applyOnset(a *activeFault) {
	m := in.cluster.MachineNamed(a.On)
	switch a.Kind {
	case Renumber:
		in.failOnError(a, in.cluster.Net.ChangePublicAddress(a.On))
	case TornWrite:
		m.Disk.Interrupt = func() { in.cluster.Crash(m) }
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
	case LostBlocks:
		in.cluster.Kill(m)
		in.cluster.LoseBlocks(m)
	case LostStore:
		in.cluster.Kill(m)
	case Rollback:
		a.image = m.Backup()
	}
}

// applyRecovery applies the one-time effect of a fault's end, undoing applyOnset where possible. It
// reports false if the fault would have lost data that the system cannot afford to lose now.
func (in *Injector) applyRecovery(a *activeFault) bool {
	m := in.cluster.MachineNamed(a.On)
	switch a.Kind {
	case TornWrite:
		m.Disk.Interrupt = nil
	case SyncFailure:
		m.Disk.CancelSyncFailure()
		in.cluster.Kill(m) // the disk rejects writes until it is reopened
	case FullDisk:
		m.Disk.Capacity = 0
	case MisdirectedWrite:
		m.Disk.MisdirectNext = 0
	case DeadDisk:
		in.cluster.Kill(m)
	case LostStore:
		if !in.toleratesLoss(a.Event, nil) {
			return false
		}
		in.cluster.LoseStore(m)
	case Rollback:
		if !in.toleratesLoss(a.Event, &a.image) {
			return false // the plan ended before the rollback was allowed
		}
		in.counts[Rollback]++
		in.cluster.Kill(m)
		in.cluster.RollBack(m, a.image)
	}
	return true
}

// applyActiveFaults updates the network and all machines to match the active faults.
func (in *Injector) applyActiveFaults() {
	in.applyNetworkFaults()
	for _, m := range in.cluster.Machines {
		in.applyMachineFaults(m)
	}
}

func (in *Injector) applyNetworkFaults() {
	model := in.cluster.Net.Model()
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
		if err := in.cluster.Net.SetNATTimeout(zone, timeout); err != nil {
			in.cluster.Sched.Fail(err)
		}
	}
}

// machineState is the state of a machine implied by the active faults.
type machineState struct {
	poweredOff, killed, paused bool // the node is stopped by a power cut, a kill or a pause
	sleep                      machine.SleepState
	skew                       time.Duration
	slow                       int64
	dead, syncFails            bool
}

func (in *Injector) machineStateFromFaults(m *machine.Machine) (f machineState) {
	f.slow = 1
	for _, a := range in.active {
		if a.Kind == ZoneLoss && a.On == m.Zone {
			f.poweredOff = true
		}
		f.killed = f.killed || (a.Kind == Restarts && a.down == m.Name)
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
		case Suspend:
			f.sleep = machine.Suspended
		case VMPause:
			f.sleep = max(f.sleep, machine.VMPaused)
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

func (in *Injector) applyMachineFaults(m *machine.Machine) {
	f := in.machineStateFromFaults(m)
	m.SetWallOffset(f.skew)
	m.Disk.Slow, m.Disk.Dead = f.slow, f.dead
	m.FailSync(f.syncFails)
	switch {
	case f.poweredOff:
		in.cluster.Crash(m)
	case f.killed:
		in.cluster.Kill(m)
	default:
		in.cluster.BootIfDown(m)
	}
	in.cluster.SetSleepState(m, f.sleep)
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
