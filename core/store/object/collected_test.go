package object

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/sim/sched"
)

// remove deletes an object.
func (n *testNode) remove(k Key) {
	n.c.T.Helper()
	n.must(func(ctx context.Context, s *Store) error { return deleteObject(ctx, s, k) })
}

// now is a node's time.
func (n *testNode) now() (stamp hlc.Stamp) {
	n.c.T.Helper()
	n.must(func(ctx context.Context, s *Store) (err error) { stamp, err = s.clock.Now(ctx); return err })
	return stamp
}

// gcState is that of a node for the bucket.
func (n *testNode) gcState() (gc replica.GCState) {
	n.c.T.Helper()
	n.must(func(context.Context, *Store) error {
		return n.tables.Store.ViewLocal(model.PartitionKeyOf(testBucket), func(r *replica.Reader) (err error) {
			gc, err = r.GCState()
			return err
		})
	})
	return gc
}

// awaitCollection waits until no node has a row of any of these keys.
func (c *testCluster) awaitCollection(keys ...Key) {
	c.T.Helper()
	for end := c.Sched.Now() + 10*time.Minute; ; c.Run(10 * time.Second) {
		left := 0
		for _, n := range c.nodes {
			rows := n.rows()
			for _, k := range keys {
				if _, ok := rows.objects[string(k)]; ok {
					left++
				}
			}
		}
		if left == 0 {
			return
		}
		if c.Sched.Now() > end {
			c.T.Fatalf("%d rows of %q are left", left, keys)
		}
	}
}

// TestTombstonesAreCollected: garbage collection removes tombstones, including those of keys that never
// existed, and the deleted objects' content, but no live data. The keys can be written again.
func TestTombstonesAreCollected(t *testing.T) {
	c := reclaimCluster(t, 41)
	a := c.nodes[0]
	big, small := content(1, 50*kib), []byte("small")
	a.must(func(ctx context.Context, s *Store) error {
		var errs []error
		for i, k := range []Key{"big", "small", "stays"} {
			_, err := put(ctx, s, k, [][]byte{big, small, big}[i])
			errs = append(errs, err)
		}
		return errors.Join(errs...)
	})
	for _, k := range []Key{"big", "small", "never"} {
		a.remove(k)
	}
	c.awaitCollection("big", "small", "never")
	c.nodes[1].expectAbsent("big")
	c.nodes[2].expectContent("stays", big)
	c.settle()
	c.clean()
	if n := a.references(); n != 4 {
		t.Errorf("%d references of one object, want 4", n)
	}
	a.must(func(ctx context.Context, s *Store) error {
		_, err := put(ctx, s, "big", small)
		return errors.Join(err, s.tables.Store.CheckDigests())
	})
	c.nodes[1].expectContent("big", small)
	c.Run(5 * time.Minute)
	c.nodes[2].expectContent("big", small)
	c.checkContentRows()
}

// TestUploadDuringGarbageCollection: an upload that takes just under the time limit commits while tombstones
// are being collected.
func TestUploadDuringGarbageCollection(t *testing.T) {
	c := reclaimCluster(t, 42)
	a := c.nodes[0]
	data := content(2, 50*kib)
	a.remove("gone")
	c.Run(60 * time.Second)
	goOn, wait := a.startPut("k", data)
	c.Run(50 * time.Second)
	goOn()
	if err := wait(); err != nil {
		t.Fatal(err)
	}
	c.awaitCollection("gone")
	c.nodes[1].expectContent("k", data)
}

// copyOf is what a node has of an object, with its content, as a message has it that is long on its way.
func (n *testNode) copyOf(k Key) (rows []replica.Row) {
	n.c.T.Helper()
	take := func(row replica.Row) {
		row.Sort, row.Value = bytes.Clone(row.Sort), bytes.Clone(row.Value)
		rows = append(rows, row)
	}
	n.must(func(_ context.Context, s *Store) error {
		return n.tables.Store.ViewLocal(model.PartitionKeyOf(testBucket), func(r *replica.Reader) error {
			o, ok, err := s.rows.Objects.Get(r, []byte(k))
			if !ok || err != nil {
				return errors.Join(err, errors.New("no story: it is not there"))
			}
			if _, err = s.rows.ForEachContentRow(r, []byte(k), o.Winner, take); err != nil {
				return err
			}
			row, _, err := s.rows.Objects.GetRow(r, []byte(k))
			take(row)
			return err
		})
	})
	return rows
}

// deliverRows brings rows to a node, which may refuse them.
func (n *testNode) deliverRows(from replica.Origin, rows []replica.Row) {
	n.c.T.Helper()
	err := n.do(func(ctx context.Context, _ *Store) error {
		return n.tables.Store.UpdateLocal(ctx, func(open func([]byte) *replica.Tx) error {
			_, err := open(model.PartitionKeyOf(testBucket)).MergeFrom(from, rows)
			return err
		})
	})
	if err != nil {
		n.c.T.Log(err)
	}
}

// TestLateRowDoesNotResurrectObject: after an object's tombstone is collected, a stale row arrives, as from a
// store that was rolled back. The test also covers an upload of the key being in progress.
func TestLateRowDoesNotResurrectObject(t *testing.T) {
	c := reclaimCluster(t, 45)
	a, b := c.nodes[0], c.nodes[1]
	a.must(func(ctx context.Context, s *Store) error {
		_, err := put(ctx, s, "k", []byte("old"))
		return err
	})
	c.Run(time.Second)
	late := b.copyOf("k")
	a.remove("k")
	c.awaitCollection("k")
	for range 2 {
		b.deliverRows(replica.Unsynced, late)
		c.Run(time.Minute)
		for _, n := range c.nodes {
			n.expectAbsent("k")
		}
		c.checkContentRows()
		a.startPut("k", content(2, 50*kib))
	}
}

// TestBallotDoesNotResurrectObject: a store is restored from before an object was deleted and collected. The recovery
// that precedes its copy stores a new ballot in the object's old row. The object must stay deleted.
func TestBallotDoesNotResurrectObject(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("blind 4: a ballot keeps a purged row alive") {
		c := reclaimCluster(t, 45, mutant)
		a, restored := c.nodes[0], c.nodes[2]
		a.writes("k", "old")
		c.Run(time.Second)
		image := restored.copyOf("k")
		a.remove("k")
		c.awaitCollection("k")

		c.isolate(a) // so that its proposal stays pending, and is never decided
		if a.do(func(ctx context.Context, s *Store) error {
			_, err := putWith(ctx, s, plainBucket, "k", []byte("new"), WriteOptions{Condition: Condition{Absent: true}})
			return err
		}) == nil {
			t.Fatal("a write was acknowledged without a quorum")
		}

		restored.must(func(ctx context.Context, _ *Store) error {
			return restored.local.Update(ctx, func(w kv.Writer) error {
				kv.DeleteRange(w, []byte(keyspace.GCState), kv.PrefixEnd([]byte(keyspace.GCState)))
				migration.Guard{Newest: 1, ReadFence: 1, Replacement: true}.Put(w)
				return nil
			})
		})
		restored.deliverRows(replica.Bootstrap, image)
		c.heal()
		c.Run(time.Minute)
		restored.resync(0)

		if got := restored.version("k", ""); (got == "old") != (mutant != "") {
			t.Errorf("mutant %q: a read of the deleted object returns %q", mutant, got)
		}
	}
}

// resync has a replacement store copy the other replicas, after which it is in sync. It pauses after each message.
func (n *testNode) resync(pause time.Duration) {
	n.c.T.Helper()
	n.must(func(ctx context.Context, _ *Store) error {
		for _, source := range n.c.nodes {
			if source == n {
				continue
			}
			_, err := n.tables.TakeOver(ctx, source.ID, []rowkey.Range{rowkey.RangeOfPrefixes(0, 0xffff)},
				migration.SourceRequirement{Fenced: 1, Synced: 1},
				func(ctx context.Context, _ int) error { return n.Env.Sleep(ctx, pause) })
			if err != nil {
				return err
			}
		}
		return n.local.Update(ctx, func(w kv.Writer) error {
			migration.Guard{Newest: 1, ReadFence: 1, Synced: 1}.Put(w)
			return nil
		})
	})
}

// TestReadRepairSkipsCollectedContent: read repair reaches replicas that have since collected the object's
// tombstone. It must not leave the content there without its row.
func TestReadRepairSkipsCollectedContent(t *testing.T) {
	c := reclaimCluster(t, 48)
	a, b := c.nodes[0], c.nodes[1]
	a.must(func(ctx context.Context, s *Store) error {
		_, err := put(ctx, s, "k", []byte("old"))
		return err
	})
	late := a.copyOf("k")
	a.remove("k")
	c.awaitCollection("k")
	for _, n := range c.nodes { // no comparisons from here on
		n.crash()
		n.boot()
	}
	a.must(func(ctx context.Context, s *Store) error { // as it was when it was read
		return a.local.Update(ctx, func(w kv.Writer) error {
			kv.DeleteRange(w, []byte(keyspace.GCState), kv.PrefixEnd([]byte(keyspace.GCState)))
			return nil
		})
	})
	a.deliverRows(replica.AntiEntropy, late)
	err := a.do(func(ctx context.Context, s *Store) error {
		_, err := get(ctx, s, "k")
		return err
	})
	if err != nil {
		t.Error(err)
	}
	c.Run(time.Minute)
	if rows := b.rows(); len(rows.payloads) > 0 {
		t.Errorf("the content alone was brought: %v", rows.payloads)
	}
}
