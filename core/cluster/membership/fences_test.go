package membership

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
	"granary/sim/sched"
)

// beginReplacingFirstNode returns a cluster that has applied a layout in which machine 3 replaces machine 0. No
// machine does its part in the migration, so none has transferred its registers or raises a read fence.
func beginReplacingFirstNode(t *testing.T, mutant string) *testCluster {
	w := newTestCluster(t, 48, 4, mutant)
	w.form(3)
	w.stay = true
	w.join(w.machines[3], w.machines[3].role())
	w.must(w.machines[0], func(ctx context.Context, c *Cluster) error {
		staged := c.StageRoleRemoval(ctx, c.env.Self())
		_, err := c.ApplyStaged(ctx)
		return errors.Join(staged, err)
	})
	w.within(time.Minute, func() bool { return w.agree(4) })
	return w
}

// One read fence moves the reads, but leaves the old set live, because the other two replicas can still serve it.
func TestSingleReadFence(t *testing.T) {
	const (
		retires = "migration: one read fence retires a set"
		drops   = "migration: rows are dropped before the old set is retired"
		trusts  = "gc: the old set is trusted until it is retired"
	)
	for _, mutant := range sched.MutantsToTest(retires, drops, trusts) {
		w := beginReplacingFirstNode(t, mutant)
		leaving, fenced := w.machines[0], w.machines[1]
		for _, m := range w.machines[1:] {
			w.must(m, func(ctx context.Context, c *Cluster) error { return c.SetSynced(ctx, 2) })
		}
		w.must(fenced, func(ctx context.Context, c *Cluster) error {
			return c.mergeOwnProgress(ctx, migration.NodeProgress{ReadFenced: 2})
		})
		w.within(time.Minute, func() bool { return w.agree(4) })

		if isRetired := !leaving.c.Layouts().Migrating(); isRetired != (mutant == retires) {
			t.Errorf("mutant %q: the old set is retired: %v", mutant, isRetired)
		}
		if _, _, n := leaving.c.DroppableRanges(); (n > 0) != (mutant == retires || mutant == drops) {
			t.Errorf("mutant %q: the leaving node may drop %d partitions", mutant, n)
		}
		if isTrusted := fenced.c.IsInSyncReplica(leaving.env.Self(), 0); isTrusted != (mutant == trusts) {
			t.Errorf("mutant %q: the leaving node's old rows are accepted: %v", mutant, isTrusted)
		}
	}
}

// A replacement store that is going to serve the old set needs a read quorum of other nodes of that set, even where
// reads have moved on.
func TestSourcesOfReplacementStore(t *testing.T) {
	const (
		skipsOldSet = "migration: a replacement serves a set that it has not asked"
		countsSelf  = "migration: a replacement is its own source"
	)
	for _, mutant := range sched.MutantsToTest(skipsOldSet, countsSelf) {
		w := beginReplacingFirstNode(t, mutant)
		for _, m := range w.machines[1:] {
			w.must(m, func(ctx context.Context, c *Cluster) error { return c.SetStepsDone(ctx, 2, layout.GlobalStep) })
		}
		restored := w.machines[0]
		restored.env.Kill()
		restored.store = []byte("restored")
		w.boot(restored)
		w.run(10 * time.Second)

		self := restored.env.Self()
		work, _ := restored.c.PendingMigration()
		routing := restored.c.Routing()
		if work.Version != 1 || routing.Global.ReadSet().Version != 2 {
			t.Fatalf("work %+v, global view %+v", work, routing.Global)
		}
		global, _ := work.SyncTargetFor(self, routing.Global)
		if (global.Set.Version == 2) != (mutant == skipsOldSet) {
			t.Errorf("mutant %q: the global tables are copied from version %d", mutant, global.Set.Version)
		}
		partition, _ := work.SyncTargetFor(self, routing.Parts[0])
		isCopied := func(id rt.NodeID) bool { return id == w.machines[1].env.Self() }
		if enough := partition.HasEnoughSources(isCopied); enough != (mutant == countsSelf) {
			t.Errorf("mutant %q: one source is enough: %v", mutant, enough)
		}
	}
}
