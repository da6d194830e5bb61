package block_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/block"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/sim/inventory"
	"granary/sim/sched"
)

// collectingCluster is a cluster of three that collects deleted references after a minute.
func collectingCluster(t *testing.T, o sched.Options) *testCluster {
	c := newTestCluster(t, 3, o)
	c.gc = table.GCConfig{WriteMax: time.Minute, Interval: 15 * time.Second}
	for _, n := range c.nodes {
		n.crash()
		n.boot()
	}
	return c
}

// references counts the references that a node holds, deleted ones among them.
func (tn *testNode) references() (n int) {
	tn.c.T.Helper()
	tn.must(func(context.Context, *testStore) error {
		return inventory.ForEachRow(tn.rows.Store, func(s inventory.RowSummary) { n++ })
	})
	return n
}

// newRefRow returns an owner's reference as the node would send it now.
func (tn *testNode) newRefRow(owner byte) (row replica.Row) {
	tn.c.T.Helper()
	tn.must(func(ctx context.Context, s *testStore) (err error) {
		row, err = s.Local.Index.NewRefRow(ctx, refOf(owner))
		return err
	})
	return row
}

// TestDeletedReferencesAreCollected: deleted references are collected on all replicas, and live ones are
// kept. A late coordinator write, a stale row from a replica and a repeated release then leave no trace. A
// block that is stored again is present.
func TestDeletedReferencesAreCollected(t *testing.T) {
	c := collectingCluster(t, sched.Options{Seed: 71, Shuffle: true})
	a, b := c.nodes[0], c.nodes[1]
	data, other := some(2, 4000)[0], some(2, 4000)[1]
	h := block.HashOf(data)
	if err := errors.Join(a.put(data, 1), a.put(other, 2)); err != nil {
		t.Fatal(err)
	}
	late := a.newRefRow(1)
	gone := func(what string) {
		t.Helper()
		c.Run(15 * time.Minute)
		for _, n := range c.nodes {
			if refs, file := n.references(), n.holds(h); refs != 1 || file {
				t.Errorf("%s: %s has %d references, and the block: %v", what, n.Name, refs, file)
			}
		}
	}
	for range 2 { // the second time nothing is there
		if err := a.release(1, h); err != nil {
			t.Fatal(err)
		}
		gone("released")
	}
	err := b.do(func(ctx context.Context, s *testStore) error {
		return s.putLocalRow(ctx, h, data, late, c.View.Plan())
	})
	if !errors.Is(err, block.ErrReferenceDeleted) {
		t.Errorf("a late block: %v", err)
	}
	err = b.do(func(ctx context.Context, _ *testStore) error {
		return b.rows.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
			_, err := rows(h[:]).MergeFrom(replica.Unsynced, []replica.Row{late})
			return err
		})
	})
	if err != nil {
		t.Errorf("a late copy: %v", err)
	}
	gone("late")
	if err := b.put(data, 3); err != nil {
		t.Fatal(err)
	}
	c.Run(15 * time.Minute)
	c.wantAll(data, other)
}

// A store is rolled back to a time when a since collected reference was live. After bootstrapping, it has
// neither the reference nor the block.
func TestStoryRolledBackStoreDropsReference(t *testing.T) {
	caught(t, "block: a collected reference keeps its block", func(t *testing.T, o sched.Options) (bad int) {
		c := collectingCluster(t, o)
		a, old := c.nodes[0], c.nodes[2]
		data := some(1, 4000)[0]
		h := block.HashOf(data)
		if err := a.put(data, 1); err != nil {
			t.Fatal(err)
		}
		late := a.newRefRow(1)
		if err := a.release(1, h); err != nil {
			t.Fatal(err)
		}
		c.Run(15 * time.Minute)
		for _, n := range c.nodes {
			n.fence(settled)
		}
		old.forgetGCStates()
		old.must(func(ctx context.Context, s *testStore) error {
			return s.putLocalRow(ctx, h, data, late, c.View.Plan())
		})
		if !old.holds(h) || old.refers(h) != 1 {
			t.Fatal("no story: the old store does not have the block")
		}
		old.fence(migration.Guard{Newest: 1, ReadFence: 1, Replacement: true})
		for _, n := range c.nodes[:2] {
			old.must(func(ctx context.Context, _ *testStore) error {
				_, err := old.rows.TakeOver(ctx, n.ID, []rowkey.Range{rowkey.RangeOfPrefixes(0, 0xffff)},
					migration.SourceRequirement{Fenced: 1, Synced: 1}, func(context.Context, int) error { return nil })
				return err
			})
		}
		old.fence(settled)
		c.Run(15 * time.Minute)
		for _, n := range c.nodes {
			if n.references() != 0 {
				t.Errorf("%s has %d references", n.Name, n.references())
			}
			if n.holds(h) {
				bad++
			}
		}
		return bad
	})
}

var settled = migration.Guard{Newest: 1, ReadFence: 1, Since: 1, Synced: 1}

// forgetGCStates removes the GC states of a node.
func (tn *testNode) forgetGCStates() {
	tn.c.T.Helper()
	tn.must(func(ctx context.Context, _ *testStore) error {
		return tn.local.Update(ctx, func(w kv.Writer) error {
			kv.DeleteRange(w, []byte(keyspace.GCState), kv.PrefixEnd([]byte(keyspace.GCState)))
			return nil
		})
	})
}

// A replica that is being rebuilt judges the age of a reference by its own clock. If that is ahead, its refusal must
// not pass for an aborted upload, which would fail the write although the other replicas accept it.
func TestSyncingReplicaWithFastClockOnlyAbstains(t *testing.T) {
	c := collectingCluster(t, sched.Options{Seed: 72})
	a, b := c.nodes[0], c.nodes[1]
	data, plan := some(1, 4000)[0], c.View.Plan()
	h, row := block.HashOf(data), a.newRefRow(1)
	b.must(func(ctx context.Context, _ *testStore) error {
		return b.local.Update(ctx, func(w kv.Writer) error {
			migration.Guard{Newest: plan.Newest, Replacement: true}.Put(w)
			return nil
		})
	})
	b.Env.SetWallOffset(5 * time.Minute)

	err := b.do(func(ctx context.Context, s *testStore) error { return s.putLocalRow(ctx, h, data, row, plan) })
	if !errors.Is(err, migration.ErrSyncing) || errors.Is(err, block.ErrReferenceDeleted) || b.holds(h) {
		t.Errorf("error %v; the block is held: %v", err, b.holds(h))
	}
}
