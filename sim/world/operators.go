package world

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/repairapi"
	"granary/core/service/rebalance"
	"granary/core/store/table/repair"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/sim/fault"
)

const (
	// operatorPatience is the time for which an operator repeats a command that fails.
	operatorPatience = 30 * time.Second
	// operatorInterval is the time between two attempts of a command, and between two looks at a node.
	operatorInterval = 250 * time.Millisecond
	// dropWatchInterval is the time between two looks at a node that may be dropping rows. It is less than the
	// pause between two batches.
	dropWatchInterval = 5 * time.Millisecond
)

// beginOperatorStep starts e if it is one of fault.OperatorSteps. m is the machine that it names, or nil.
func (f *Faults) beginOperatorStep(e fault.Event, m *Machine, r *rand.Rand) {
	switch e.Kind {
	case fault.RevertLayout:
		f.startOperatorTask(func(ctx context.Context) { f.revertLayout(ctx, e, m, r) })
	case fault.ExpediteGC:
		f.startOperatorTask(func(ctx context.Context) { f.expediteGC(ctx, e, r) })
	case fault.RestoreSnapshot:
		f.snapshots[e] = snapshotOf(m)
	case fault.OfflineDisk:
		m.DisconnectLastDisk()
	case fault.PauseRepair, fault.PauseRebalance:
		job := map[fault.Kind]string{fault.PauseRepair: repair.AntiEntropyJob, fault.PauseRebalance: rebalance.JobName}
		f.startOperatorTask(func(ctx context.Context) {
			f.pauseJobWhile(ctx, m, job[e.Kind], func() bool { return f.IsActive(e.Kind, e.On) })
		})
	case fault.FinishUpgrade:
		f.startOperatorTask(func(ctx context.Context) { f.finishUpgrade(ctx, e, r) })
	}
}

// endOperatorStep ends e if it is one of fault.OperatorSteps.
func (f *Faults) endOperatorStep(e fault.Event, m *Machine) {
	switch e.Kind {
	case fault.RestoreSnapshot:
		f.restoreMetadata(m, f.snapshots[e])
	case fault.OfflineDisk:
		if f.IsActive(e.Kind, e.On) || !m.probesDisk {
			return
		}
		m.LastDisk().Dead = false
		f.startOperatorTask(func(ctx context.Context) {
			f.waitUntil(ctx, func() bool { return m.LastDisk().Dead || m.usesLastDisk() })
		})
	}
}

// waitUntil blocks an operator's task until done returns true or ctx is done.
func (f *Faults) waitUntil(ctx context.Context, done func() bool) {
	for !done() {
		if err := f.w.Env.Sleep(ctx, operatorInterval); err != nil {
			return
		}
	}
}

// repeatCommand runs a command of step e on random machines until it succeeds or the operator loses patience. It
// reports whether the command succeeded.
func (f *Faults) repeatCommand(ctx context.Context, e fault.Event, r *rand.Rand,
	command func(context.Context, *Machine) error) bool {
	ctx, cancel := f.w.Env.WithTimeout(ctx, operatorPatience)
	defer cancel()
	for {
		at := f.w.Machines[r.IntN(len(f.w.Machines))]
		err := command(ctx, at)
		if err == nil {
			return true
		}
		if f.w.Env.Sleep(ctx, operatorInterval) != nil {
			f.w.Env.Info("an operator failed", "fault", e.String(), "at", at.Name, "error", err)
			return false
		}
	}
}

// expediteGC runs "granary gc --now".
func (f *Faults) expediteGC(ctx context.Context, e fault.Event, r *rand.Rand) {
	done := f.repeatCommand(ctx, e, r, func(ctx context.Context, at *Machine) error {
		return admin.ExpediteGC.Call(ctx, f.w.AdminClient(at), repairapi.ExpediteGCRequest{Yes: true}, nil)
	})
	f.w.Env.Sometimes("an operator expedited garbage collection", done)
}

// finishUpgrade runs "granary upgrade finish".
func (f *Faults) finishUpgrade(ctx context.Context, e fault.Event, r *rand.Rand) {
	done := f.repeatCommand(ctx, e, r, func(ctx context.Context, at *Machine) error {
		return admin.FinishUpgrade.Call(ctx, f.w.AdminClient(at), nil, nil)
	})
	f.w.Env.Sometimes("an operator finished an upgrade", done && f.w.opts.FeatureLevel != 0)
}

// pauseJobWhile runs "granary job pause" on m, and "granary job resume" once isPaused returns false. A restart ends
// the pause, so the operator then repeats it.
func (f *Faults) pauseJobWhile(ctx context.Context, m *Machine, job string, isPaused func() bool) {
	client, pausedBoot := f.w.AdminClient(m), 0
	f.waitUntil(ctx, func() bool {
		if boot := m.Boots(); boot != pausedBoot && isPaused() {
			err := admin.PauseJob.For(job).Call(ctx, client, monitorapi.JobQuery{}, nil)
			if err == nil {
				pausedBoot = boot
			}
		}
		return !isPaused()
	})

	if job == repair.AntiEntropyJob && f.w.opts.PauseAntiEntropy {
		return // World.ResumeAntiEntropy ends that pause
	}
	f.waitUntil(ctx, func() bool {
		return m.Down() || admin.ResumeJob.For(job).Call(ctx, client, monitorapi.JobQuery{}, nil) == nil
	})
}

// revertLayout runs "granary layout revert" for the version before the newest, and "granary layout apply". If there is
// only one version, that discards the staged changes. During a migration, the version is applied as soon as possible.
//
// A drop of a simulation's few rows is over before a layout can be applied. If e waits for m to drop rows, the operator
// therefore pauses m's job at that point, which stands for a partition with millions of rows.
func (f *Faults) revertLayout(ctx context.Context, e fault.Event, m *Machine, r *rand.Rand) {
	isReverting := true
	defer func() { isReverting = false }()
	if e.Amount > 0 && f.awaitPartialDrop(ctx, m, int(e.Amount), e.For) {
		f.startOperatorTask(func(ctx context.Context) {
			f.pauseJobWhile(ctx, m, rebalance.JobName, func() bool { return isReverting })
		})
	}

	newest := f.w.newestLayoutNumber()
	if newest == 0 {
		return // all machines are down
	}
	f.repeatCommand(ctx, e, r, func(ctx context.Context, at *Machine) error {
		if f.w.newestLayoutNumber() > newest {
			return nil // an earlier attempt has taken effect, or another operator was faster
		}
		client := f.w.AdminClient(at)
		if err := admin.StageRevert.Call(ctx, client, layoutapi.RevertRequest{To: newest - 1}, nil); err != nil {
			return err
		}
		f.w.Env.Sometimes("an operator discarded staged changes", newest == 1)
		if !at.Down() && at.Node.Cluster().Layouts().Migrating() {
			f.w.Env.Sometimes("an operator staged a reversal during a migration", true)
			return fmt.Errorf("the migration to version %d has not finished", newest)
		}

		var result layoutapi.ApplyResult
		request := layoutapi.ApplyRequest{Version: newest + 1, Confirmation: layoutapi.Confirmation{Yes: true}}
		err := admin.ApplyLayout.Call(ctx, client, request, &result)
		f.w.Env.Sometimes("an operator reverted a layout", err == nil && !result.Unchanged)
		return err
	})
}

// newestLayoutNumber returns the highest layout version that a running node knows, or 0 if none is running.
func (w *World) newestLayoutNumber() (newest uint64) {
	for _, m := range w.Machines {
		if !m.Down() {
			newest = max(newest, m.Node.Cluster().LayoutNumber())
		}
	}
	return newest
}

// awaitPartialDrop waits until m has dropped the given percentage of the rows of its buckets, for at most limit. It
// reports whether m has done so and still has some of them.
func (f *Faults) awaitPartialDrop(ctx context.Context, m *Machine, percent int, limit time.Duration) bool {
	deadline := f.w.Sched.Now() + limit
	most, dropped := 0, -1.0
	for f.w.Sched.Now() < deadline && f.w.Env.Sleep(ctx, dropWatchInterval) == nil {
		// Counting rows is expensive, so it is done only after some node has dropped a batch.
		total := f.w.Sched.Counter("rebalance_dropped_rows_total")
		if total == dropped || m.Down() {
			continue
		}
		left := m.countBucketRows()
		dropped, most = total, max(most, left)
		if most > 0 && (most-left)*100 >= most*percent {
			return left > 0
		}
	}
	return false
}

// countBucketRows returns the number of rows that the machine's running node has of the contents of buckets. That is
// every row except those of global tables and the references to blocks.
func (m *Machine) countBucketRows() (n int) {
	registry := m.Node.Tables().Store.Registry()
	m.KV.Reader().AscendKeys([]byte{rowkey.First}, []byte{rowkey.First + 1}, func(key []byte) bool {
		schema, _, err := registry.ParseKey(key)
		if err == nil && !schema.Global() && replica.TableID(rowkey.Table(key)) != replica.BlockRef {
			n++
		}
		return true
	})
	return n
}
