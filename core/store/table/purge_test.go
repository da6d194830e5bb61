package table

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/store/table/gc"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// A replica purges a tombstone that another replica has already purged. Its purge mark rises too, because
// clients that poll this replica must learn that deletions may be missing.
func TestOfferedTombstoneIsPurged(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("gc: removed tombstones come back") {
		c := newGCCluster(t, mutant)
		a, b := c.nodes[0], c.nodes[1]
		c.write(a, 1)
		deleted := c.write(a, wiped)
		c.Run(time.Minute)
		c.mustRound(deleted + 1)
		c.purgeTombstones(c.nodes[:1])
		if f := c.gcState(b); f.Watermark <= deleted || f.Purged != 0 || c.storedWrite(b) != wiped {
			t.Fatalf("before it offers the tombstone: %+v, and it holds %d", f, c.storedWrite(b))
		}
		c.syncPair(b, a)
		f := c.gcState(b)
		if gone := f.Purged >= deleted && c.storedWrite(a) == 0 && c.storedWrite(b) == 0; gone != (mutant == "") {
			t.Errorf("mutant %q: then %+v, and they hold %v", mutant, f, c.storedWrites())
		}
	}
}

// One replica purges a day's tombstones first. The others then purge theirs in a few transactions.
func TestOfferedTombstonesArePurgedInBatches(t *testing.T) {
	const markers = 300
	c := newGCCluster(t)
	a, b := c.nodes[0], c.nodes[1]
	deleted := c.stamp()
	for _, n := range c.nodes {
		c.transact(n, func(tx *replica.Tx) (err error) {
			for i := range markers {
				sort := []byte{byte(i >> 8), byte(i)}
				err = errors.Join(err, n.cells.Merge(tx, sort, cell{deleted, wiped}))
			}
			return err
		})
	}
	c.Run(time.Minute)
	c.do(a, func(ctx context.Context) {
		if err := a.tables.collector.RunRound(ctx, []gc.ReplicaGroup{c.group()}, deleted+1); err != nil {
			t.Error(err)
		}
	})
	c.purgeTombstones(c.nodes[:1])
	commits := &txCountingStore{Store: b.tables.store}
	b.tables.store = commits
	c.syncPair(b, a)
	c.do(b, func(context.Context) {
		err := b.tables.Store.ViewLocal(markPK, func(r *replica.Reader) error {
			if left := len(b.cells.SortKeys(r, nil, nil)); left > 0 || commits.n > 3 {
				t.Errorf("%d transactions, and %d of %d markers are left", commits.n, left, markers)
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	})
}

// txCountingStore counts transactions.
type txCountingStore struct {
	kv.Store
	n int
}

func (s *txCountingStore) Update(ctx context.Context, f func(kv.Writer) error) error {
	s.n++
	return s.Store.Update(ctx, f)
}

// GC rounds occur more often than the purge delay. Tombstones are still purged, and never too early.
func TestFrequentRoundsDoNotDelayPurge(t *testing.T) {
	c := newGCCluster(t)
	a := c.nodes[0]
	wait := testWait
	deleted := c.write(a, wiped)
	for i := range 6 {
		c.mustRound(c.stamp() - 1)
		c.do(a, func(ctx context.Context) {
			if err := a.tables.collector.PurgeTombstones(ctx, layout.PrefixOf(markPK)); err != nil {
				t.Error(err)
			}
		})
		if gone := c.gcState(a).Purged >= deleted; gone != (i > 3) || gone != (c.storedWrite(a) == 0) {
			t.Errorf("after %d quarters of the wait: %+v, and it holds %d", i, c.gcState(a), c.storedWrite(a))
		}
		c.Run(wait / 4)
	}
}

// A tombstone between the pending watermark and the next watermark is purged without another GC round.
func TestTombstoneBehindAWaitingWatermark(t *testing.T) {
	c := newGCCluster(t)
	a := c.nodes[0]
	c.mustRound(c.stamp())
	c.write(a, wiped)
	c.mustRound(c.stamp() - 1)
	for range 2 {
		c.Run(testWait)
		c.do(a, func(ctx context.Context) {
			if err := a.tables.collector.CollectOnce(ctx); err != nil {
				t.Error(err)
			}
		})
	}
	if c.storedWrite(a) != 0 {
		t.Errorf("it stays: %+v", c.gcState(a))
	}
}

// mustRound makes a GC round at the first node.
func (c *testCluster) mustRound(at hlc.Stamp) {
	c.T.Helper()
	c.do(c.nodes[0], func(ctx context.Context) {
		if err := c.nodes[0].tables.collector.RunRound(ctx, []gc.ReplicaGroup{c.group()}, at); err != nil {
			c.T.Error(err)
		}
	})
}

// A read reaches one replica before a deletion, and another replica as late as possible, after the GC
// watermark has passed the tombstone. The tombstone must still be there.
func TestTombstoneOutlivesSlowRead(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("gc: no wait before tombstones go") {
		c := newGCCluster(t, mutant)
		a, b := c.nodes[0], c.nodes[1]
		c.put(a, cell{c.stamp(), 1})
		c.Run(time.Second)
		deleted := cell{c.stamp(), wiped}
		c.put(b, deleted)
		c.put(c.nodes[2], deleted)
		c.Run(2 * testKeep)
		read := &FetchResult{tables: a.tables, rows: map[rowKey]replica.Row{}}
		answers := func(n *testNode) {
			c.do(n, func(ctx context.Context) {
				resp, err := n.tables.handleFetch(ctx, a.Env.Self(),
					&fetchRequest{Name: "cell", PK: markPK, Args: []byte("k"), Plan: c.View.Plan()})
				if err == nil {
					err = read.joinAll(resp.Rows)
				}
				if err != nil {
					t.Error(err)
				}
			})
		}
		group := c.group()
		c.do(a, func(ctx context.Context) {
			if err := a.tables.collector.CloseTimestamp(ctx, group, 7, deleted.Stamp); err != nil {
				t.Error(err)
			}
		})
		answers(a)
		c.do(a, func(ctx context.Context) {
			k := a.tables.collector
			err := errors.Join(k.SyncReplicas(ctx, group), k.RaiseWatermark(ctx, group, 7, deleted.Stamp))
			if err != nil {
				t.Error(err)
			}
		})
		b.Env.Go("pass", func() {
			if err := b.tables.collector.CollectOnce(b.Env.Background()); err != nil {
				t.Error(err)
			}
		})
		c.Run(replica.ReadTimeout)
		answers(b)
		got, _, err := DecodeRow(read, a.cells, []byte("k"))
		if gone := got.Write == wiped; err != nil || gone != (mutant == "") {
			t.Errorf("mutant %q: read %d, %v", mutant, got.Write, err)
		}
		if c.purgeTombstones(c.nodes); c.storedWrite(b) != 0 {
			t.Errorf("mutant %q: the tombstone stays", mutant)
		}
	}
}
