//go:build mutants

package integration

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/node"
	"granary/core/service/rebalance"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/core/store/table/repair"
)

// TestMigrationMutants checks that omitting any step of a layout migration causes data loss that clients
// observe.
func TestMigrationMutants(t *testing.T) {
	goesWrong(t, "migration: retired before readable", addAndDrain)
	goesWrong(t, "migration: in sync without a copy", replaceBehind)
}

// TestMoveMutants checks that a move loses data without the condition on its source or on its target.
func TestMoveMutants(t *testing.T) {
	for _, mutant := range []string{"move: the source is deleted by its ETag",
		"move: the target is written unconditionally"} {
		if wrong := raceMoves(t, bucket.Unversioned, mutant); len(wrong) == 0 {
			t.Errorf("%s: nothing was lost", mutant)
		}
	}
}

// goesWrong runs a layout change with a mutant, under several seeds, until a client finds a fault.
func goesWrong(t *testing.T, mutant string, story func(*testing.T, uint64, string) []string) {
	for seed := range uint64(4) {
		if wrong := story(t, seed, mutant); len(wrong) > 0 {
			t.Logf("found after %d seeds: %s", seed+1, wrong[0])
			return
		}
	}
	t.Error("nothing went wrong")
}

// TestWritesAreLostWithoutWriteLock: without the write lock, some writes into a bucket that is being deleted
// are acknowledged
// and lost.
func TestWritesAreLostWithoutWriteLock(t *testing.T) {
	w := threeZones(t, "bucket: no write lock")
	for what, write := range bucketWrites {
		both, _, _ := deletionRaces(t, w, what, write)
		if len(both) == 0 {
			t.Errorf("%s: no write was lost", what)
			continue
		}
		t.Logf("found: an acknowledged %s was lost with its bucket", what)
	}
}

// TestSkippedLayoutVersionIsNotServed has a node lose its store during a migration and catch up with the new
// layout version only. It must not serve partitions that it owns only in the old version, or it would deny
// writes acknowledged by just the lost store and a partitioned node.
func TestSkippedLayoutVersionIsNotServed(t *testing.T) {
	for _, mutant := range []string{"", "migration: in sync with earlier versions"} {
		w, _ := spareWorld(t, 1, "migration: the newest version first", mutant)
		knows := w.Machines[0]
		lost := w.Machines[1]
		late := w.Machines[2]
		w.Crash(late)
		w.mustRun(t, time.Second)
		item := func(i int) k2v.Key { return k2v.Key{PK: fmt.Sprint("pk", i), SK: "known to two"} }
		for i := range 20 {
			if err := w.Do(time.Minute, func(ctx context.Context) error {
				return w.RunOn(ctx, knows, func(ctx context.Context, n *node.Node) error {
					_, err := n.K2VStore().Insert(ctx, k2v.Write{Key: item(i)})
					return err
				})
			}); err != nil {
				t.Fatal(err)
			}
		}
		w.Boot(late)
		w.mustRun(t, time.Millisecond)
		for _, m := range w.Machines[:3] {
			m.Node.Jobs().Find(repair.AntiEntropyJob).Pause()
		}
		late.Node.Jobs().Find(rebalance.JobName).Pause()
		w.mustRun(t, time.Second)
		for _, m := range w.Machines[3:] {
			if err := w.stage(knows, m, 1<<40); err != nil {
				t.Fatal(err)
			}
		}
		before := knows.Node.Cluster().LayoutNumber()
		if err := w.apply(knows); err != nil {
			t.Fatal(err)
		}
		for _, m := range w.Machines[3:] {
			m.SetPaused(true) // so that no set of theirs is readable
		}
		w.loseStoreAndRejoin(t, lost, knows)
		lost.Node.Jobs().Find(repair.AntiEntropyJob).Pause()
		if err := w.Sched.RunUntil(2*time.Minute, func() bool {
			goal, _ := lost.Node.Cluster().PendingMigration()
			return goal.Version > before && !goal.Sync
		}); err != nil {
			t.Fatal(w.DescribeMigration())
		}
		w.Crash(knows)
		w.mustRun(t, 5*time.Second)
		denied := 0
		for i := range 20 {
			if err := w.Do(time.Minute, func(ctx context.Context) error {
				return w.RunOn(ctx, late, func(ctx context.Context, n *node.Node) error {
					_, err := n.K2VStore().Read(ctx, item(i))
					return err
				})
			}); errors.Is(err, k2v.ErrNoSuchItem) {
				denied++
			}
		}
		if (denied > 0) != (mutant != "") {
			t.Errorf("mutant %q: %d of 20 acknowledged items were denied: %s", mutant, denied, w.DescribeMigration())
		}
	}
}

// If ok-to-stop is content with one complete replica, it lets a node stop whose fragment is needed.
func TestStopCheckWithOneReplicaIsNoticed(t *testing.T) {
	if first, _ := mayStopWhileFragmentIsDamaged(t, "ok-to-stop: content with fewer than k replicas"); !first {
		t.Error("the mutant has no effect")
	}
}

// Without the signals of other replicas, an idle feed is not read after its node has missed a write.
func TestFeedsStayIdleWithoutSignals(t *testing.T) {
	events, objects, items := writeBehindAssignedNode(t, "assignment: signals stay local")
	if events || objects || items {
		t.Errorf("sent events: %v, objects: %v, items: %v", events, objects, items)
	}
}
