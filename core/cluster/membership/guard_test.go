package membership

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/kv"
	simnet "granary/sim/net"
	"granary/sim/sched"
)

// guardOf returns the guard of a machine's store.
func (tc *testCluster) guardOf(m *machine) (g migration.Guard) {
	tc.t.Helper()
	tc.must(m, func(_ context.Context, c *Cluster) error {
		return c.store.View(func(r kv.Reader) error { g, _ = migration.ReadGuard(r); return nil })
	})
	return g
}

// TestRestoredStoreIsGuarded checks that a store restored from a backup under a new ID does not vote with the
// backup's guard, even before it reaches a peer.
func TestRestoredStoreIsGuarded(t *testing.T) {
	w := newTestCluster(t, 41, 3)
	w.form(3)
	m := w.machines[1]
	was := w.guardOf(m)
	if want := (migration.Guard{Newest: 1, ReadFence: was.ReadFence, Synced: 1}); was != want {
		t.Fatalf("guard %+v, want %+v", was, want)
	}
	m.env.Kill()
	m.store, w.stay = []byte("restored"), true // else the test's machine would call itself in sync at once
	for _, o := range w.machines {
		if err := w.net.Model().Isolate(o.name); err != nil {
			t.Fatal(err)
		}
	}
	w.boot(m)
	if now, want := w.guardOf(m), (migration.Guard{
		Newest:          1,
		ReadFence:       was.ReadFence,
		Replacement:     true,
		LacksWriteFence: true,
	}); now != want {
		t.Errorf("guard %+v, want %+v", now, want)
	}
	m.env.Kill()
	w.boot(m)
	if now := w.guardOf(m); !now.Replacement {
		t.Errorf("guard after another start: %+v", now)
	}
}

// TestInSyncWithLiveVersion checks that a node can become in sync with the newest version, or with the
// previous one while it is live, but not with a retired one.
func TestInSyncWithLiveVersion(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: in sync with a retired version") {
		w := newTestCluster(t, 43, 4, mutant)
		w.form(3)
		w.stay = true
		m := w.machines[0]
		w.join(w.machines[3], w.machines[3].role())
		w.must(m, func(ctx context.Context, c *Cluster) error {
			_, err := c.LayoutChanger().ApplyStaged(ctx)
			return err
		})
		setProgress := func(version uint64) error {
			return w.on(m, func(ctx context.Context, c *Cluster) error { return c.SetSynced(ctx, version) })
		}
		if err := setProgress(1); err != nil || m.c.LayoutNumber() != 2 {
			t.Fatalf("in sync with the version before %d: %v", m.c.LayoutNumber(), err)
		}
		w.stay = false
		w.must(m, func(ctx context.Context, c *Cluster) error { return c.SetSynced(ctx, 2) })
		for _, m := range w.machines {
			m.env.Go("follow", func() { _ = w.follow(m.env.Background(), m, m.env.NewWaiter()) })
		}
		w.within(time.Minute, func() bool { return w.agree(4) })
		if err := setProgress(1); errors.Is(err, ErrChanged) != (mutant == "") {
			t.Errorf("mutant %q: in sync with a retired version: %v", mutant, err)
		}
	}
}

// TestReadFenceBySteps checks that reads use the new replica sets, and the old ones are retired, exactly in
// the partitions that all nodes have copied. A reachable straggler delays the read fence of its partitions.
func TestReadFenceBySteps(t *testing.T) {
	w := newTestCluster(t, 45, 4)
	w.form(3)
	w.stay = true
	w.join(w.machines[3], w.machines[3].role())
	m := w.machines[0]
	w.must(m, func(ctx context.Context, c *Cluster) error { _, err := c.LayoutChanger().ApplyStaged(ctx); return err })
	w.within(time.Minute, func() bool { return w.agree(4) })
	for _, m := range w.machines[:3] {
		w.must(m, func(ctx context.Context, c *Cluster) error { return c.SetRegistersTransferred(ctx, 2) })
	}
	setProgress := func(m *machine, step int) {
		w.must(m, func(ctx context.Context, c *Cluster) error { return c.SetStepsDone(ctx, 2, step) })
	}
	last := 0
	m.c.EachView(func(_, _ layout.Prefix, v migration.View) { last = max(last, v.Step) })
	half := (layout.GlobalStep + last) / 2
	for _, m := range w.machines[:3] {
		setProgress(m, last-1)
	}
	check := func(when string, upTo int) {
		t.Helper()
		w.run(30 * time.Second)
		global, _ := m.c.GlobalView()
		views := []migration.View{global}
		m.c.EachView(func(_, _ layout.Prefix, v migration.View) { views = append(views, v) })
		lags := w.machines[3].env.Self()
		for _, v := range views {
			set := v.Live[len(v.Live)-1]
			over := v.Step <= upTo
			read := over || (v.Step < last && !slices.Contains(set.Nodes, lags))
			if (len(v.Live) == 1) != over || (v.ReadSet().Version == 2) != read {
				t.Fatalf("%s: partitions of step %d, now on %v: %+v", when, v.Step, set.Nodes, v)
			}
		}
	}
	check("the new node has no data", 0)
	setProgress(w.machines[3], half)
	check("the new node has done half of the steps", half)
	setProgress(w.machines[3], last-1)
	check("only the last step is missing", last-1)
	if s := m.c.Status(); s.Before == nil || s.Change.Retired == 0 || s.Change.Retired == s.Change.Partitions {
		t.Errorf("change: %+v", s.Change)
	}
	if _, _, n := m.c.DroppableRanges(); n == 0 {
		t.Error("no partition is surplus, though some have moved away")
	}
	for _, m := range w.machines {
		w.must(m, func(ctx context.Context, c *Cluster) error { return c.SetSynced(ctx, 2) })
	}
	w.within(time.Minute, func() bool { return m.c.Status().Before == nil })
}

// TestIsolatedNodeSetsNoReadFence checks that an isolated node does not treat a straggler as unreachable,
// which would raise the read fence for nodes that can still reach it.
func TestIsolatedNodeSetsNoReadFence(t *testing.T) {
	w := newTestCluster(t, 46, 4)
	w.form(3)
	w.stay = true
	w.join(w.machines[3], w.machines[3].role())
	alone := w.machines[0]
	w.must(alone, func(ctx context.Context, c *Cluster) error {
		_, err := c.LayoutChanger().ApplyStaged(ctx)
		return err
	})
	w.within(time.Minute, func() bool { return w.agree(4) })
	for _, m := range w.machines[:3] {
		w.must(m, func(ctx context.Context, c *Cluster) error {
			return errors.Join(c.SetRegistersTransferred(ctx, 2), c.SetSynced(ctx, 2))
		})
	}
	w.within(time.Minute, func() bool { return w.agree(4) })
	if err := w.net.Model().Isolate(alone.name); err != nil {
		t.Fatal(err)
	}
	w.run(2 * stragglerTimeout)
	if s := alone.c.docs.current().progressOf(alone.env.Self()); s.ReadFenced > 1 || s.ReadFencing.Step > 0 {
		t.Errorf("the isolated node set its read fence: %+v", s)
	}
}

// TestStragglerAfterMigration checks that a node that returns after the migration finished without it serves
// only the partitions that it has copied.
func TestStragglerAfterMigration(t *testing.T) {
	w := newTestCluster(t, 47, 4)
	w.form(3)
	w.stay = true
	m, late := w.machines[0], w.machines[3]
	w.join(late, late.role())
	w.must(m, func(ctx context.Context, c *Cluster) error { _, err := c.LayoutChanger().ApplyStaged(ctx); return err })
	w.within(time.Minute, func() bool { return w.agree(4) })
	late.env.Kill()
	for _, m := range w.machines[:3] {
		w.must(m, func(ctx context.Context, c *Cluster) error {
			return errors.Join(c.SetRegistersTransferred(ctx, 2), c.SetSynced(ctx, 2))
		})
	}
	w.within(2*stragglerTimeout, func() bool { return !m.c.Layouts().Migrating() })
	w.boot(late)
	check := func(upTo int) {
		t.Helper()
		w.within(time.Minute, func() bool { return w.agree(4) })
		answers, others := 0, 0
		w.must(late, func(_ context.Context, c *Cluster) error {
			return c.store.View(func(r kv.Reader) error {
				m.c.EachView(func(_, _ layout.Prefix, v migration.View) {
					switch holds := migration.AdmitRead(late.env, r, v.Plan()) == nil; {
					case holds != (v.Step <= upTo):
						t.Errorf("in sync up to step %d, answers for step %d: %v", upTo, v.Step, holds)
					case holds:
						answers++
					default:
						others++
					}
				})
				return nil
			})
		})
		if (answers == 0 && upTo > 0) || (others == 0 && upTo < layout.LastStep) {
			t.Errorf("up to step %d: answers for %d partitions, and not for %d", upTo, answers, others)
		}
	}
	check(0)
	half := 0
	m.c.EachView(func(_, _ layout.Prefix, v migration.View) { half = max(half, v.Step/2) })
	w.must(late, func(ctx context.Context, c *Cluster) error { return c.SetStepsDone(ctx, 2, half) })
	check(half)
	w.must(late, func(ctx context.Context, c *Cluster) error { return c.SetSynced(ctx, 2) })
	check(layout.LastStep)
	if plan, err := m.c.GlobalView(); err != nil || plan.Step != 0 {
		t.Errorf("step %d though all are in sync, %v", plan.Step, err)
	}
}

// TestStoryAbandonedCommit covers a request that times out while the node commits a newer layout fetched for
// it. The store then has the new fence, so the node must use the new document. Otherwise it would reject its
// own requests and lower the fence with its next update.
func TestStoryAbandonedCommit(t *testing.T) {
	w := newTestCluster(t, 0, 3)
	w.form(3)
	w.run(10 * time.Second)
	first, late := w.machines[0], w.machines[1]
	if err := w.net.Model().Isolate(late.zone); err != nil {
		t.Fatal(err)
	}
	w.must(first, func(ctx context.Context, c *Cluster) error {
		role := first.role()
		role.Node, role.Capacity = c.env.Self(), 2*role.Capacity
		if err := c.LayoutChanger().StageRole(ctx, role); err != nil {
			return err
		}
		_, err := c.LayoutChanger().ApplyStaged(ctx)
		return err
	})
	newer, _ := first.c.docs.snapshot()
	w.commit = time.Second
	w.must(late, func(ctx context.Context, c *Cluster) error {
		short, cancel := c.env.WithTimeout(ctx, w.commit/2)
		defer cancel()
		_, _ = c.mergeDocument(short, simnet.NodeIDOf(first.id), newer)
		return c.env.Sleep(ctx, w.commit)
	})
	g, _ := migration.ReadGuard(late.image.Reader())
	if uses := late.c.LayoutNumber(); g.Newest != newer.NewestNumber() || uses != g.Newest {
		t.Errorf("of version %d, the fence is at %d, and the node uses %d", newer.NewestNumber(), g.Newest, uses)
	}
}
