package membership

import (
	"context"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/sim/sched"
)

// countsItself reports whether one other source of three would bring a machine in sync with a version's set.
func (m *machine) countsItself(version uint64) bool {
	self, source := m.env.Self(), rt.NodeID{1}
	set := layout.MajorityQuorumSet(version, []rt.NodeID{self, source, {2}})
	work, _ := m.c.PendingMigration()
	target, _ := work.SyncTargetFor(self, migration.View{Layout: version, Live: []layout.QuorumSet{set}})
	return target.HasEnoughSources(func(id rt.NodeID) bool { return id == source })
}

// A store is lost during the migration to version 2, and its replacement gets in sync with version 1. It may still lack
// writes that the lost store has acknowledged in a partition that it was gaining.
func TestStoreRebuiltDuringMigration(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: a rebuilt store is its own source in any layout") {
		w := beginReplacingFirstNode(t, mutant)
		m := w.machines[1]
		w.restore(m, m.image)
		w.must(m, func(ctx context.Context, c *Cluster) error {
			c.config.Program.Level = LevelMax
			return c.updateDocument(ctx, func(document, hlc.Stamp) (document, error) {
				return document{Level: LevelMax}, nil
			})
		})
		w.must(m, func(ctx context.Context, c *Cluster) error { return c.SetSynced(ctx, 1) })
		if got := m.countsItself(2); got != (mutant != "") {
			t.Errorf("mutant %q: the store counts itself in version 2: %v", mutant, got)
		}
		if !m.countsItself(3) {
			t.Error("the store does not count itself in version 3")
		}

		// The bound does not pass to the next store, whether the document lists that store yet or not.
		routing, next := m.c.Routing(), []byte("next store")
		work, _ := routing.PendingWorkOf(m.env.Self(), next, func(rt.NodeID) bool { return false })
		if progress := routing.ProgressWithStore(m.env.Self(), next); work.LostUpTo != 0 || progress.LostUpTo != 0 {
			t.Errorf("the next store has the work %+v and the progress %+v", work, progress)
		}
	}
}

// Below feature level 6, a replacement store reported that it was in sync without a bound on its loss. It adds the
// bound after the upgrade, or else it would never count itself again.
func TestLossBoundIsAddedAfterUpgrade(t *testing.T) {
	w := beginReplacingFirstNode(t, "")
	m := w.machines[1]
	w.restore(m, m.image)
	w.must(m, func(ctx context.Context, c *Cluster) error { return c.SetSynced(ctx, 1) })
	w.must(m, func(ctx context.Context, c *Cluster) error {
		doc, _ := c.docs.snapshot()
		old := doc
		old.Members = doc.Members.FilterMap(func(_ rt.NodeID, e memberEntry) (memberEntry, bool) {
			e.Progress.LostUpTo = 0
			return e, true
		})
		sealed, err := codec.Seal(kindDocument, 1, c.signOwnProgress(doc, old))
		if err != nil {
			return err
		}
		return c.store.Update(ctx, func(w kv.Writer) error { w.Put(keyDocument, sealed); return nil })
	})

	for _, other := range w.machines { // no peer may supply the bound
		other.env.Kill()
	}
	w.run(time.Second)
	w.boot(m)
	w.must(m, func(ctx context.Context, c *Cluster) error {
		return c.updateDocument(ctx, func(document, hlc.Stamp) (document, error) {
			return document{Level: LevelMax}, nil
		})
	})
	if m.countsItself(2) || !m.countsItself(3) {
		t.Errorf("the store counts itself in version 2: %v, want false; in version 3: %v, want true",
			m.countsItself(2), m.countsItself(3))
	}
}

// An inviter's record of a store that never got the response yields to the node's own progress, but not to hearsay.
// Generation 1 results from an interrupted first join, and generation 3 from two interrupted rejoins. The record
// has the node's present store if that has then joined through a member that knew fewer of its predecessors.
func TestAbandonedStoreIsForgotten(t *testing.T) {
	for _, tc := range []struct {
		generation  uint64
		isSameStore bool
	}{{1, false}, {2, false}, {3, false}, {2, true}, {3, true}} {
		w := newTestCluster(t, 48, 3)
		w.form(3)
		inviter, m := w.machines[1], w.machines[2]
		id, abandoned := m.env.Self(), migration.NodeProgress{Generation: tc.generation, Store: []byte("unused")}
		if tc.isSameStore {
			abandoned.Store = m.store
		}
		m.env.Kill()
		w.run(time.Second)
		w.must(inviter, func(ctx context.Context, c *Cluster) error {
			return c.updateDocument(ctx, func(document, hlc.Stamp) (document, error) {
				return progressDelta(id, abandoned), nil
			})
		})
		w.run(20 * time.Second)
		doc := inviter.c.docs.doc
		if !doc.listsStore(id, abandoned.Store) || doc.progressOf(id).Generation != tc.generation {
			t.Fatalf("%+v: another member has refuted the record", tc)
		}

		w.boot(m)
		w.within(time.Minute, func() bool {
			doc := inviter.c.docs.doc
			return w.agree(3) && doc.listsStore(id, m.store) && doc.progressOf(id).Proof != nil
		})
	}
}
