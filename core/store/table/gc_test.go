package table

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/table/gc"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/sim/sched"
	"granary/sim/testtier"
)

// testKeep is how old tombstones must be in these stories, and testWait how long a GC watermark waits.
const (
	testKeep = 10 * time.Minute
	testWait = 30 * time.Minute
)

// newGCCluster has three nodes that collect what is older than testKeep when they are told to.
func newGCCluster(t *testing.T, mutants ...string) *testCluster {
	testtier.SkipSlow(t)
	c := newTestCluster(t, 2, false, mutants...)
	c.openConnections()
	return c
}

// group are all nodes, with the prefix of the cells.
func (c *testCluster) group() gc.ReplicaGroup {
	return gc.ReplicaGroup{Set: c.View.Live[0], Prefixes: []layout.Prefix{layout.PrefixOf(markPK)}}
}

// collect has a node make a GC round up to a stamp. Then all nodes remove their tombstones.
func (c *testCluster) collect(n *testNode, at hlc.Stamp) (err error) {
	c.do(n, func(ctx context.Context) { err = n.tables.collector.RunRound(ctx, []gc.ReplicaGroup{c.group()}, at) })
	c.purgeTombstones(c.nodes)
	return err
}

// purgeTombstones has nodes remove the tombstones up to their GC watermark, as if it had waited for long.
func (c *testCluster) purgeTombstones(at []*testNode) {
	for _, n := range at {
		for range 2 { // an older watermark may wait first
			n.waited += time.Hour
			c.do(n, func(ctx context.Context) {
				if err := n.tables.collector.PurgeTombstones(ctx, layout.PrefixOf(markPK)); err != nil {
					c.T.Error(err)
				}
			})
		}
	}
}

// must is collect without an error.
func (c *testCluster) mustCollect(n *testNode, at hlc.Stamp) {
	c.T.Helper()
	if err := c.collect(n, at); err != nil {
		c.T.Fatal(err)
	}
}

// write is a write of the cell that succeeds.
func (c *testCluster) write(n *testNode, id byte) (stamp hlc.Stamp) {
	c.T.Helper()
	c.do(n, func(ctx context.Context) {
		var err error
		if stamp, err = n.set(ctx, ReadAfterWrite, id); err != nil {
			c.T.Error(err)
		}
	})
	c.Run(time.Second)
	return stamp
}

// storedWrite is the write that a node has in the cell, 0 if there is no row.
func (c *testCluster) storedWrite(n *testNode) (id byte) {
	c.do(n, func(context.Context) {
		err := n.tables.Store.ViewLocal(markPK, func(r *replica.Reader) error {
			v, _, err := n.cells.Get(r, []byte("k"))
			id = v.Write
			return err
		})
		if err != nil {
			c.T.Error(err)
		}
	})
	return id
}

// storedWrites is holds of all nodes.
func (c *testCluster) storedWrites() (ids []byte) {
	for _, n := range c.nodes {
		ids = append(ids, c.storedWrite(n))
	}
	return ids
}

// gcState is that of a node under the prefix of the cells.
func (c *testCluster) gcState(n *testNode) (f replica.GCState) {
	c.do(n, func(context.Context) {
		err := n.store.View(func(r kv.Reader) (err error) {
			f, err = replica.ReadGCState(r, layout.PrefixOf(markPK))
			return err
		})
		if err != nil {
			c.T.Error(err)
		}
	})
	return f
}

// deliverLate brings a row to a node as a message does that was long on its way, and returns the vote.
func (c *testCluster) deliverLate(n *testNode, v cell, how writeRequest) (vote quorum.Vote) {
	c.do(n, func(ctx context.Context) {
		row, err := n.cells.EncodeRow([]byte("k"), v)
		if err != nil {
			c.T.Error(err)
			return
		}
		how.PK, how.Items = markPK, [][]replica.Row{{row}}
		if how.Plan == (migration.Plan{}) {
			how.Plan = c.View.Plan()
		}
		resp, err := n.tables.handleWrite(ctx, n.Env.Self(), &how)
		if err != nil {
			c.T.Error(err)
			return
		}
		vote = resp.Answers[0].Vote.toVote()
	})
	return vote
}

// syncPair makes two nodes equal, as anti-entropy does.
func (c *testCluster) syncPair(from, with *testNode) {
	c.do(from, func(ctx context.Context) {
		if err := from.sync(ctx, with); err != nil {
			c.T.Error(err)
		}
	})
}

func (n *testNode) sync(ctx context.Context, with *testNode) error {
	_, err := n.tables.Repairer.Sync(ctx, with.Env.Self(), []rowkey.Range{rowkey.RangeOfPrefixes(0, 0xffff)},
		migration.SourceRequirement{},
		func(context.Context, int) error { return nil })
	return err
}

// replaceStore gives a node a new store in the place of a lost one.
func (c *testCluster) replaceStore(n *testNode) {
	c.transact(n, func(tx *replica.Tx) error {
		kv.DeleteRange(tx.Records(), []byte{0}, []byte{0xff})
		migration.Guard{Newest: 1, ReadFence: 1, Replacement: true}.Put(tx.Records())
		return nil
	})
}

// takeOver has a node take spans over from another, resting a minute after the first message, and returns
// while it rests.
func (c *testCluster) takeOver(n, from *testNode, spans []rowkey.Range) {
	rests := 0
	n.Env.Go("take over", func() {
		_, err := n.tables.TakeOver(n.Env.Background(), from.Env.Self(), spans,
			migration.SourceRequirement{Fenced: 1, Synced: 1}, func(ctx context.Context, _ int) error {
				if rests++; rests > 1 {
					return nil
				}
				return n.Env.Sleep(ctx, time.Minute)
			})
		if err != nil {
			c.T.Error(err)
		}
	})
	if err := c.Sched.RunUntil(time.Minute, func() bool { return rests > 0 }); err != nil {
		c.T.Fatal(err)
	}
}

// resync has a node take over from both others, and be in sync.
func (c *testCluster) resync(n *testNode) {
	for _, other := range c.nodes {
		if other == n {
			continue
		}
		c.do(n, func(ctx context.Context) {
			_, err := n.tables.TakeOver(ctx, other.Env.Self(), []rowkey.Range{rowkey.RangeOfPrefixes(0, 0xffff)},
				migration.SourceRequirement{Fenced: 1, Synced: 1}, func(context.Context, int) error { return nil })
			if err != nil {
				c.T.Error(err)
			}
		})
	}
	c.setGuard(n, inSync)
}

var inSync = migration.Guard{Newest: 1, ReadFence: 1, Since: 1, Synced: 1}

// A replica is offline when the watermarks are raised. The coordinator of the round leaves its own watermark
// unchanged, so its next pass repeats the round.
func TestInterruptedGCRoundIsRepeated(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("gc: a round that did not end is forgotten") {
		if again := endsLater(t, mutant); again != (mutant == "") {
			t.Errorf("mutant %q: another round: %v", mutant, again)
		}
	}
}

// endsLater reports whether a round that missed one replica at its end is made again.
func endsLater(t *testing.T, mutant string) bool {
	c := newGCCluster(t, mutant)
	a := c.nodes[0]
	b := c.nodes[1]
	away := c.nodes[2]
	c.write(a, wiped)
	c.Run(3 * testKeep)
	at := c.stamp().Add(-testKeep)
	c.do(a, func(ctx context.Context) {
		gc, g := a.tables.collector, c.group()
		if err := errors.Join(gc.CloseTimestamp(ctx, g, 7, at), gc.SyncReplicas(ctx, g)); err != nil {
			t.Error(err)
		}
	})
	if err := c.Model.Isolate(away.Name); err != nil {
		t.Fatal(err)
	}
	c.do(a, func(ctx context.Context) {
		_ = a.tables.collector.RaiseWatermark(ctx, c.group(), 7, at)
	})
	if c.gcState(b).Watermark != at || c.gcState(away).Watermark != 0 {
		t.Fatalf("no story: %+v, %+v", c.gcState(b), c.gcState(away))
	}
	c.Model.ClearFaults()
	c.Run(time.Minute)
	c.do(a, func(ctx context.Context) {
		if err := a.tables.collector.CollectOnce(ctx); err != nil {
			t.Error(err)
		}
	})
	return c.gcState(away).Watermark > at
}

// A replica that copied its rows takes part in a GC round before it deletes any garbage.
func TestCopiedWatermark(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("gc: a copied watermark counts") {
		c := newGCCluster(t, mutant)
		a, copied := c.nodes[0], c.nodes[2]
		c.write(a, wiped)
		c.mustCollect(a, c.stamp()-1)
		c.replaceStore(copied)
		c.resync(copied)
		if gc := c.gcState(copied); gc.Purged == 0 || gc.PurgeMarkIsFinal() != (mutant != "") {
			t.Errorf("mutant %q: after the copy: %+v", mutant, gc)
		}
		c.write(a, 1)
		c.mustCollect(a, c.stamp()-1)
		if gc := c.gcState(copied); !gc.PurgeMarkIsFinal() {
			t.Errorf("mutant %q: after a GC round: %+v", mutant, gc)
		}
	}
}

// A replica whose copy of a prefix was abandoned deletes garbage again after the next GC round.
func TestAbandonedCopyDoesNotStopCollection(t *testing.T) {
	c := newGCCluster(t)
	a, copier := c.nodes[0], c.nodes[2]
	c.write(a, wiped)
	c.mustCollect(a, c.stamp()-1)
	source := c.gcState(a)
	c.do(copier, func(ctx context.Context) {
		if err := copier.tables.Store.AdoptGCStates(ctx, []replica.GCState{source}, false); err != nil {
			t.Error(err)
		}
	})
	if gc := c.gcState(copier); gc.PurgeMarkIsFinal() {
		t.Errorf("during the copy: %+v", gc)
	}
	c.write(a, 1)
	c.mustCollect(a, c.stamp()-1)
	if gc := c.gcState(copier); !gc.PurgeMarkIsFinal() {
		t.Errorf("after a GC round: %+v", gc)
	}
}

// A collection pass makes all replicas purge a sufficiently old tombstone, but neither younger tombstones nor
// live rows. While only some replicas have purged it, a read reports the row as missing in one round. The
// next write takes one round and is visible.
func TestOldTombstonesArePurged(t *testing.T) {
	c := newGCCluster(t)
	a := c.nodes[0]
	pass := func(n *testNode) {
		c.do(n, func(ctx context.Context) {
			if err := n.tables.collector.CollectOnce(ctx); err != nil {
				t.Error(err)
			}
		})
	}
	c.write(a, 1)
	deleted := c.write(a, wiped)
	for _, n := range c.nodes {
		pass(n)
	}
	if got := c.storedWrites(); !slices.Equal(got, []byte{wiped, wiped, wiped}) {
		t.Fatalf("a young marker: %v", got)
	}
	c.Run(testKeep * 9 / 8)
	for _, n := range c.nodes {
		pass(n)
	}
	if f := c.gcState(a); f != (replica.GCState{Prefix: f.Prefix}) {
		t.Fatalf("a GC round for a tombstone that is too young: %+v", f)
	}
	c.Run(testKeep * 3 / 2)
	for _, n := range c.nodes {
		pass(n)
	}
	if f := c.gcState(a); f.Watermark < deleted || f.Closed < f.Watermark {
		t.Fatalf("GC state %+v, deleted at %v", f, deleted)
	}
	for range 2 { // not before who polls has looked again
		if got := c.storedWrites(); !slices.Equal(got, []byte{wiped, wiped, wiped}) {
			t.Fatalf("removed as soon as the watermark rose: %v", got)
		}
		c.Run(time.Hour / 4)
		for _, n := range c.nodes {
			pass(n)
		}
	}
	c.put(a, cell{deleted, wiped}) // it has not come to it yet
	repairs := c.Sched.RareStateCounts()["read repair"]
	trips := c.do(a, func(ctx context.Context) {
		if id, err := a.get(ctx, Monotonic); err != nil || id != wiped {
			t.Errorf("read %d, %v", id, err)
		}
	})
	c.do(a, func(ctx context.Context) {
		page, err := ListRows(ctx, a.tables, a.cells, ListRequest{PK: markPK}, ReadOptions{})
		if err != nil || len(page.Items) != 1 || len(page.Diverged) > 0 { // cells show what is gone
			t.Errorf("listed %+v, %v", page, err)
		}
		ranged, err := ReadRange(ctx, a.tables, a.cells, RangeRequest{PK: markPK})
		if err != nil || len(ranged.Rows) != 1 {
			t.Errorf("in the range: %+v, %v", ranged, err)
		}
	})
	c.Run(time.Minute)
	if trips != 1 || c.storedWrite(c.nodes[1]) != 0 || c.storedWrite(c.nodes[2]) != 0 {
		t.Errorf("read in %d rounds; now they hold %v", trips, c.storedWrites())
	}
	if n := c.Sched.RareStateCounts()["read repair"] - repairs; n > 0 {
		t.Errorf("%d repairs of what all have known", n)
	}
	c.syncPair(a, c.nodes[1])
	if got := c.storedWrites(); !slices.Equal(got, []byte{0, 0, 0}) {
		t.Errorf("a replica that has dropped it was offered it: %v", got)
	}
	trips = c.do(c.nodes[2], func(ctx context.Context) {
		if _, err := c.nodes[2].set(ctx, ReadAfterWrite, 2); err != nil {
			t.Error(err)
		}
	})
	c.Run(time.Minute)
	if got := c.storedWrites(); trips != 1 || !slices.Equal(got, []byte{2, 2, 2}) {
		t.Errorf("written in %d rounds: %v", trips, got)
	}
	if c.Sched.RareStateCounts()["tombstones went"] == 0 {
		t.Error("nothing was dropped")
	}
}

// A replica votes Newest for two kinds of rows below its closed timestamp: purged tombstones, and rows that
// it already has. It accepts no other old rows from readers, so a monotonic read asks it to pull them.
func TestVotesOnOldRows(t *testing.T) {
	c := newGCCluster(t)
	a, b := c.nodes[0], c.nodes[1]
	deleted := cell{c.write(a, wiped), wiped}
	c.Run(time.Minute)
	c.mustCollect(a, deleted.Stamp+1)
	if v := c.deliverLate(b, deleted, writeRequest{WriteBack: true}); v != quorum.Newest || c.storedWrite(b) != 0 {
		t.Errorf("a collected tombstone: %v, holds %d", v, c.storedWrite(b))
	}
	old := cell{c.stamp(), 1}
	c.put(a, old)
	c.Run(time.Minute)
	c.do(a, func(ctx context.Context) {
		err := a.tables.collector.CloseTimestamp(ctx, c.group(), 7, old.Stamp)
		if err != nil {
			t.Error(err)
		}
	})
	for _, how := range []writeRequest{{WriteBack: true}, {ReadRepair: true}, {}} {
		if v := c.deliverLate(b, old, how); v != quorum.TooOld || c.storedWrite(b) != 0 {
			t.Errorf("a row that is not here, %+v: %v, holds %d", how, v, c.storedWrite(b))
		}
	}

	// The read needs only one more replica, so leave it no choice.
	if err := c.Model.Isolate(c.nodes[2].Name); err != nil {
		t.Fatal(err)
	}
	c.do(a, func(ctx context.Context) {
		if id, err := a.get(ctx, Monotonic); err != nil || id != 1 {
			t.Errorf("read %d, %v", id, err)
		}
	})
	if v := c.deliverLate(b, old, writeRequest{}); v != quorum.Newest || c.storedWrite(b) != 1 {
		t.Errorf("after a monotonic read: %v, holds %d", v, c.storedWrite(b))
	}
}

// A row that a node drops because it has moved to other nodes is not treated as deleted.
func TestSurplusForgetsGCState(t *testing.T) {
	c := newGCCluster(t)
	n := c.nodes[0]
	old := c.write(n, 1)
	c.Run(time.Minute)
	c.mustCollect(n, old+1)
	c.setGuard(n, migration.Guard{Newest: 2, ReadFence: 2, Synced: 2})
	c.do(n, func(ctx context.Context) {
		if dropped, err := n.tables.Store.DropMovedRows(ctx, 0, 0xffff, 2, 100); err != nil || dropped == 0 {
			t.Errorf("dropped %d, %v", dropped, err)
		}
	})
	if f := c.gcState(n); f != (replica.GCState{Prefix: f.Prefix}) {
		t.Errorf("it still says %+v", f)
	}
	how := writeRequest{ReadRepair: true, Plan: migration.Plan{Newest: 2, Anchor: 2}}
	if v := c.deliverLate(n, cell{old, 1}, how); v == quorum.TooOld || c.storedWrite(n) != 1 {
		t.Errorf("brought again: %v, %v", v, c.storedWrites())
	}
}

// A drop deletes the GC state along with the rows, and nothing once a newer layout may have given the rows back.
func TestDropOfMovedRows(t *testing.T) {
	const keepsState, ignoresLayout = "gc: dropped rows leave their watermark", "migration: a drop outlives its layout"
	for _, mutant := range sched.MutantsToTest(keepsState, ignoresLayout) {
		c := newGCCluster(t, mutant)
		n := c.nodes[0]
		old := c.write(n, 1)
		c.Run(time.Minute)
		c.mustCollect(n, old+1)
		c.setGuard(n, migration.Guard{Newest: 3, ReadFence: 3, Synced: 2})
		drop := func(version uint64) {
			c.do(n, func(ctx context.Context) {
				_, err := n.tables.Store.DropMovedRows(ctx, 0, 0xffff, version, 100)
				if err != nil && !errors.Is(err, migration.ErrOldLayout) {
					t.Error(err)
				}
			})
		}

		drop(2)
		if isKept := c.storedWrite(n) == 1; isKept == (mutant == ignoresLayout) {
			t.Errorf("mutant %q: a drop for an older layout keeps the row: %v", mutant, isKept)
		}
		drop(3)
		if state := c.gcState(n); (state.Watermark > 0) != (mutant == keepsState) {
			t.Errorf("mutant %q: GC state %+v after a drop", mutant, state)
		}
	}
}

// Copying the global tables copies no objects, so the node must not treat missing objects as deleted.
func TestGlobalCopyAdoptsNoGCState(t *testing.T) {
	c := newTestCluster(t, 2, true)
	a := c.nodes[0]
	b := c.nodes[1]
	p := layout.PrefixOf(replica.GlobalPK())
	c.do(a, func(ctx context.Context) {
		err := a.tables.Store.AdoptGCStates(ctx, []replica.GCState{{Prefix: p, Closed: 9, Watermark: 9}}, true)
		if err != nil {
			t.Error(err)
		}
	})
	c.takeOver(b, a, b.tables.Store.GlobalRanges())
	c.Run(2 * time.Minute)
	c.do(b, func(context.Context) {
		err := b.store.View(func(r kv.Reader) error {
			if f, err := replica.ReadGCState(r, p); f.Watermark != hlc.Stamp(0) || err != nil {
				t.Errorf("%+v, %v", f, err)
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	})
}

// A row that is newer than all of a node's closed timestamps is stored without reading the GC state. An older
// row needs one read.
func TestNewRowsReadNoGCState(t *testing.T) {
	c := newGCCluster(t)
	n := c.nodes[0]
	closed := c.stamp()
	c.mustCollect(n, closed)
	looks := func(v cell, origin replica.Origin) int {
		counted := &gcCountingStore{Store: n.store}
		c.do(n, func(ctx context.Context) {
			rows := replica.NewStore(replica.StoreConfig{
				Env:      n.Env,
				KV:       counted,
				Clock:    n.tables.clock,
				Registry: n.tables.Store.Registry(),
			})
			row, err := n.cells.EncodeRow([]byte("k"), v)
			if err = errors.Join(err, n.tables.Store.Prepare(ctx), rows.Prepare(ctx)); err != nil {
				t.Error(err)
			}
			_, err = rows.Merge(ctx, replica.Batch{
				PK:       markPK,
				Items:    [][]replica.Row{{row}},
				Origin:   origin,
				StampMax: hlc.StampMax,
			})
			if err != nil && !errors.Is(err, errUndo) {
				t.Error(err)
			}
		})
		return counted.looks
	}
	if got := looks(cell{closed + 1, 1}, replica.Coordinator); got != 0 {
		t.Errorf("a new row: %d looks", got)
	}
	for _, origin := range []replica.Origin{replica.Coordinator, replica.WriteBack} {
		if got := looks(cell{closed - 1, 1}, origin); got != 1 {
			t.Errorf("an old row, origin %d: %d looks", origin, got)
		}
	}
}

// Callers take ErrTooOld from a write-back for a deletion, and respond with success. A new store knows of no deletion.
func TestPrecautionIsNoEvidenceOfDeletion(t *testing.T) {
	c := newGCCluster(t)
	c.atNewestLevel = true
	a, old := c.nodes[0], cell{c.stamp(), 1}
	c.put(a, old)
	c.Run(5 * time.Minute)
	c.replaceStore(c.nodes[1])
	c.isolate(c.nodes[2])
	c.do(a, func(ctx context.Context) {
		row, err := a.cells.EncodeRow([]byte("k"), old)
		if err == nil {
			items := []WriteItem{{With: []replica.Row{row}}}
			_, err = a.tables.WriteOne(ctx, Write{PK: markPK, Origin: replica.WriteBack, Items: items})
		}
		if !errors.Is(err, migration.ErrSyncing) || replica.IsTooOld(err) {
			t.Errorf("got %v", err)
		}
	})
}

// gcCountingStore is a store that counts looks at GC states, and undoes all updates of rows.
type gcCountingStore struct {
	kv.Store
	looks int
}

func (s *gcCountingStore) Update(ctx context.Context, f func(kv.Writer) error) error {
	return s.Store.Update(ctx, func(w kv.Writer) error {
		if err := f(lookingWriter{w, s}); err != nil {
			return err
		}
		return errUndo
	})
}

type lookingWriter struct {
	kv.Writer
	l *gcCountingStore
}

func (w lookingWriter) Get(key []byte) []byte {
	if bytes.HasPrefix(key, []byte(keyspace.GCState)) {
		w.l.looks++
	}
	return w.Writer.Get(key)
}

// BenchmarkApply is a row that comes where there is none: newer than all closed timestamps, and older,
// brought by a replica.
func BenchmarkApply(b *testing.B) {
	t := new(testing.T)
	c := newGCCluster(t)
	n := c.nodes[0]
	closed := c.stamp()
	c.do(n, func(ctx context.Context) {
		if err := n.tables.collector.CloseTimestamp(ctx, c.group(), 1, closed); err != nil {
			b.Error(err)
		}
	})
	for _, name := range []string{"new", "old"} {
		stamp := map[string]hlc.Stamp{"new": closed + 1, "old": closed - 1}[name]
		b.Run(name, func(b *testing.B) {
			c.do(n, func(ctx context.Context) {
				if err := n.tables.Store.Prepare(ctx); err != nil {
					b.Error(err)
				}
				row, err := n.cells.EncodeRow([]byte("k"), cell{stamp, 1})
				if err != nil {
					b.Error(err)
				}
				for b.Loop() {
					err := n.tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
						if _, err := rows(markPK).MergeFrom(replica.AntiEntropy, []replica.Row{row}); err != nil {
							return err
						}
						return errUndo
					})
					if err == nil {
						b.Error("not undone")
					}
				}
			})
		})
	}
}

var errUndo = errors.New("undo")
