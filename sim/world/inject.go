package world

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
	"granary/sim/fault"
	"granary/sim/machine"
)

// Faults executes a fault plan on a World. It is granary's fault.Extension: it corrupts rows, changes the
// layout, runs the steps of operators, rejoins machines that lost their store, and lets only one store be lost at a
// time.
type Faults struct {
	*fault.Injector
	w *World
	// the machine that most recently lost or rolled back its store; it may still be catching up
	recovering     *Machine
	lostGeneration uint64 // the generation of the store that it lost
	operatorTasks  int    // number of simulated operator tasks in progress
	// snapshots holds the snapshot of each restore step that has begun.
	snapshots map[fault.Event]metadataSnapshot
	plan      []fault.Event
	vmPauses  map[fault.Event]*vmPause
}

// InjectFaults schedules the events of a plan, relative to the current virtual time.
func (w *World) InjectFaults(plan []fault.Event) *Faults {
	f := &Faults{
		w:         w,
		snapshots: map[fault.Event]metadataSnapshot{},
		plan:      plan,
		vmPauses:  map[fault.Event]*vmPause{},
	}
	f.Injector = fault.Start(w.Cluster, plan, f)
	return f
}

// OperatorBusy reports whether a simulated operator command started by a fault, such as a layout change or a
// rejoin, is still running.
func (f *Faults) OperatorBusy() bool { return f.operatorTasks > 0 }

// machineOf returns the world's Machine for host, or nil if host is nil.
func (w *World) machineOf(host *machine.Machine) *Machine {
	if host == nil {
		return nil
	}
	return w.Machines[slices.Index(w.Cluster.Machines, host)]
}

// Begin implements fault.Extension.
func (f *Faults) Begin(e fault.Event, host *machine.Machine, r *rand.Rand) {
	if e.Kind.Destructive() {
		f.w.watcher.beginDamage(f.w.machineOf(host))
		f.w.exposure.recordDamage(f.w.machineOf(host))
	}
	switch m := f.w.machineOf(host); e.Kind {
	case fault.RowRot:
		for i := range e.Amount {
			if i < fault.ValueFlipsMax {
				m.CorruptRow(r)
			} else {
				m.CorruptRowKey(r)
			}
		}
	case fault.ReadErrors:
		f.w.Env.Sometimes("rows had read errors", m.failRowReads(r, int(e.Amount)) > 0)
	case fault.LostStore:
		f.recordLostStore(m)
	case fault.LayoutChange:
		f.runOperatorCommand(e, "stage", func(ctx context.Context, c *membership.Cluster) error {
			return c.LayoutChanger().StageRole(ctx, layout.Role{
				Node:     m.ID,
				Zone:     layout.ZoneName(m.Zone),
				Capacity: uint64(e.Amount) << 30,
			})
		})
	case fault.HungDisk, fault.FrozenDisk, fault.HungStore:
		f.applyHangs(m)
	case fault.VMPause:
		f.beginVMPause(e, m)
	case fault.Congestion:
		m.Congested = true
		m.WriteDelay += time.Duration(e.Amount)
	default:
		f.beginOperatorStep(e, m, r)
	}
}

// End implements fault.Extension.
func (f *Faults) End(e fault.Event, host *machine.Machine) {
	if e.Kind.Destructive() {
		f.w.watcher.endDamage(f.w.machineOf(host))
	}
	switch m := f.w.machineOf(host); e.Kind {
	case fault.LostStore:
		f.startOperatorTask(func(ctx context.Context) {
			if err := f.w.Rejoin(ctx, m); err != nil {
				f.w.Sched.Fail(fmt.Errorf("fault %v: %w", e, err))
			}
		})
	case fault.ReadErrors:
		m.KV.RestoreReads() // this also ends the errors of an overlapping fault
	case fault.Rollback:
		f.recordLostStore(m)
	case fault.LayoutChange:
		f.runOperatorCommand(e, "apply", func(ctx context.Context, c *membership.Cluster) error {
			before := c.LayoutNumber()
			after, err := c.LayoutChanger().ApplyStaged(ctx)
			f.w.Env.Sometimes("a layout was applied under faults", err == nil && after > before)
			return err
		})
	case fault.HungDisk, fault.FrozenDisk, fault.HungStore:
		f.applyHangs(m)
	case fault.VMPause:
		f.endVMPause(e, m)
	case fault.Congestion:
		m.Congested = f.IsActive(fault.Congestion, m.Name)
		m.WriteDelay -= time.Duration(e.Amount)
	default:
		f.endOperatorStep(e, m)
	}
}

// ToleratesLoss implements fault.Extension. Any peer that a rolled-back machine could ask must be able to
// detect the rollback, so every other machine must have persisted a later state of its store than the image
// contains (core/cluster/membership, "Rollback detection"). A detected rollback counts as a lost store.
func (f *Faults) ToleratesLoss(host *machine.Machine, image *machine.Backup) bool {
	m := f.w.machineOf(host)
	if image != nil {
		detectable, err := f.w.RollbackDetectable(m, *image)
		if err != nil {
			f.w.Sched.Fail(fmt.Errorf("rollback of %s: %w", m.Name, err))
		}
		if !detectable {
			return false
		}
	}
	return f.canLoseStore(m)
}

// canLoseStore reports whether m may lose its store now. This requires that the machine that last lost or
// rolled back its store has caught up, and that all other storage nodes are in sync with the layout version
// used for reads, except for a toleratedStraggler. Otherwise two of three replicas could lack an acknowledged
// write, which only the plans of the rollback topic allow for. To rejoin, m also needs an inviter.
func (f *Faults) canLoseStore(m *Machine) bool {
	if len(f.w.Inviters(m)) == 0 {
		return false
	}
	var newest membership.Status
	var routing *migration.RoutingState
	for _, other := range f.w.Machines {
		if other.Down() {
			continue
		}
		if s := other.Node.Cluster().Status(); s.Layout != nil && (newest.Layout == nil ||
			s.Layout.Number > newest.Layout.Number) {
			newest, routing = s, other.Node.Cluster().Routing()
		}
	}
	if newest.Layout == nil {
		return false
	}

	straggler := toleratedStraggler(routing)
	if last := f.recovering; last != nil && last != m {
		isRebuiltStraggler := last.ID == straggler && routing.Node(last.ID).Generation > f.lostGeneration
		if !isRebuiltStraggler && !(last.RollbackChecked() && last.InSync()) {
			return false
		}
	}

	read := newest.Layout
	if newest.Before != nil {
		read = newest.Before
	}
	for _, n := range newest.Nodes {
		role, ok := read.Role(n.ID)
		isBehind := n.Since > read.Number || read.Number > n.Synced
		if ok && role.IsStorageNode() && isBehind && n.ID != m.ID && n.ID != straggler {
			return false
		}
	}
	return true
}

// toleratedStraggler returns the only node that has missed a finished migration, if three full replicas tolerate a lost
// store before that node has caught up. Otherwise it returns the zero ID.
func toleratedStraggler(routing *migration.RoutingState) rt.NodeID {
	behind, params := routing.UnsyncedNodes(), routing.Layout.Params
	if routing.Migrating() || len(behind) != 1 || params.Replicas != 3 || params.Data > 1 {
		return rt.NodeID{}
	}
	progress := routing.Node(behind[0])
	wasRebuiltEarlier := 0 < progress.LostUpTo && progress.LostUpTo < routing.NewestNumber()
	if progress.Generation > 1 && !wasRebuiltEarlier {
		return rt.NodeID{}
	}
	return behind[0]
}

// recordLostStore records that a machine has just lost or rolled back its store.
func (f *Faults) recordLostStore(m *Machine) {
	f.recovering, f.lostGeneration = m, 0
	for _, other := range f.w.Machines {
		generation, _, err := membership.ReadLastHeard(other.KV.Reader(), m.ID)
		if err != nil {
			f.w.Sched.Fail(fmt.Errorf("read the cluster document of %s: %w", other.Name, err))
		}
		f.lostGeneration = max(f.lostGeneration, generation)
	}
}

// runOperatorCommand simulates an operator's command on a random running machine. The command may fail, for
// example if the machine is partitioned or a layout migration is in progress.
func (f *Faults) runOperatorCommand(e fault.Event, name string,
	command func(context.Context, *membership.Cluster) error) {
	up := slices.DeleteFunc(slices.Clone(f.w.Machines), (*Machine).Down)
	if len(up) == 0 {
		return
	}
	at := up[f.w.Sched.Rand(fmt.Sprintf("fault %v %s", e, name)).IntN(len(up))]
	f.startOperatorTask(func(ctx context.Context) {
		if err := f.w.WithCluster(ctx, at, command); err != nil {
			f.w.Env.Info("an operator failed", "fault", e.String(), "at", at.Name, "error", err)
		}
	})
}

// startOperatorTask runs task outside the cluster, and counts it for OperatorBusy.
func (f *Faults) startOperatorTask(task func(ctx context.Context)) {
	f.operatorTasks++
	f.w.Env.Go("fault", func() {
		task(f.w.Env.Background())
		f.operatorTasks--
	})
}

// codeChangeAttempts is the number of times that the operator of ChangeCode tries, a second apart.
const codeChangeAttempts = 10

// ChangeCode simulates an operator who applies a layout with another code, such as "2+1" or "none", after the
// given delay. The operator gives up if faults or another migration prevent that for too long.
func (f *Faults) ChangeCode(delay time.Duration, code string) {
	r := f.w.Sched.Rand(fmt.Sprintf("code %v after %v", code, delay))
	change := func(ctx context.Context, c *membership.Cluster) error {
		to, err := layout.DefaultParams().WithCode(code)
		if err == nil {
			err = c.LayoutChanger().StageParams(ctx, func(p *layout.Params) {
				p.Replicas, p.Data = to.Replicas, to.Data
			})
		}
		if err == nil {
			_, err = c.LayoutChanger().ApplyStaged(ctx)
		}
		return err
	}
	f.startOperatorTask(func(ctx context.Context) {
		for attempt := 0; attempt < codeChangeAttempts && f.w.Env.Sleep(ctx, delay) == nil; attempt++ {
			err := f.w.WithCluster(ctx, f.w.Machines[r.IntN(len(f.w.Machines))], change)
			if f.w.Env.Sometimes("a code was changed under faults", err == nil); err == nil {
				return
			}
			f.w.Env.Info("an operator failed to change the code", "error", err)
			delay = time.Second
		}
	})
}
