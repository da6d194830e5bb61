package table

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/store/table/gc"
	"granary/core/store/table/repair"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// newerCell is a cell as a later release writes it.
type newerCell struct {
	cell
	Added int `cbor:"9,keyasint"`
}

// putNewer has a later release store the cell "k" in a node's store. It returns a function that reports whether
// the record is unchanged.
func (c *testCluster) putNewer(n *testNode, v cell) (unchanged func() bool) {
	registry := &replica.Registry{}
	cells := replica.Register(registry, replica.TableDef[newerCell]{
		ID:    n.cells.ID(),
		Kind:  kindCell,
		PKLen: 1,
		Join:  func(_, b newerCell) newerCell { return b },
		GCHooks: replica.GCHooks[newerCell]{
			Newest:    newerCell.stamp,
			Tombstone: func(c newerCell) bool { return c.Write >= wiped },
		},
	})
	c.do(n, func(ctx context.Context) {
		store := replica.NewStore(replica.StoreConfig{Env: n.Env, KV: n.store, Clock: n.Clock, Registry: registry})
		err := store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
			return mergeUnchecked(rows(markPK), cells, "k", newerCell{v, 1})
		})
		if err != nil {
			c.T.Error(err)
		}
	})
	written := bytes.Clone(n.storedCell(markPK, "k"))
	return func() bool { return written != nil && bytes.Equal(n.storedCell(markPK, "k"), written) }
}

func (n *testNode) storedCell(pk []byte, sort string) []byte {
	return n.image.Reader().Get(replica.NewReader(nil, pk).KeyOf(n.cells.ID(), []byte(sort)))
}

func (c *testCluster) putCellAt(n *testNode, pk []byte, sort string, v cell) {
	c.do(n, func(ctx context.Context) {
		err := n.tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
			return mergeUnchecked(rows(pk), n.cells, sort, v)
		})
		if err != nil {
			c.T.Error(err)
		}
	})
}

// An unsupported row on one replica survives writes, read repair, row repair and a layout change. The other two
// replicas keep serving the key.
func TestUnsupportedRowIsNeverReplaced(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("table: an unsupported row is overwritten") {
		c := newGCCluster(t, mutant)
		c.repairRows()
		a := c.nodes[0]
		unchanged := c.putNewer(a, cell{c.stamp(), 1})
		c.do(a, func(context.Context) { a.tables.Repairer.StartScrub() })
		if c.Run(time.Minute); a.tables.Store.UnsupportedRowError() == nil {
			t.Error("the scrub did not report the row")
		}
		c.write(a, 2)
		c.do(a, func(ctx context.Context) {
			if got, err := a.get(ctx, Monotonic); got != 2 || err != nil {
				t.Errorf("read %d, %v", got, err)
			}
			a.Env.Sleep(ctx, time.Minute)
			guard := migration.Guard{Newest: 7, ReadFence: 7}
			err := a.store.Update(ctx, func(w kv.Writer) error { guard.Put(w); return nil })
			if _, failed := a.tables.Store.DropMovedRows(ctx, 0, 0xffff, 7, 10); err != nil || failed != nil {
				t.Error(err, failed)
			}
		})
		if unchanged() != (mutant == "") {
			t.Errorf("mutant %q: unchanged: %v", mutant, unchanged())
		}
	}
}

// Reads and listings fail if they need an unsupported row, although one replica says that there is no row.
func TestUnsupportedRowIsNotAbsent(t *testing.T) {
	c := newGCCluster(t)
	n := c.nodes[2]
	for _, n := range c.nodes[:2] {
		c.putNewer(n, cell{5, 1})
	}
	c.do(n, func(ctx context.Context) {
		_, read := n.get(ctx, ReadAfterWrite)
		_, list := ListRowsAs(ctx, n.tables, n.cells.Schema(), ListRequest{PK: markPK}, ReadOptions{},
			func(row []byte) (uint64, error) { return replica.PickUint(row, 2), nil })
		if !errors.Is(read, replica.ErrUnsupportedRow) || !errors.Is(list, replica.ErrUnsupportedRow) {
			t.Errorf("read: %v; listing: %v", read, list)
		}
	})
}

// A replica with an unsupported row cannot receive its deletion, so the others must keep their tombstones. All
// other rows are synced, and other hash prefixes are collected, whichever node runs the round.
func TestUnsupportedRowHoldsUpOnlyItsPrefix(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("gc: skipped rows count as synced") {
		for coordinator := range 2 {
			c, otherPK := newGCCluster(t, mutant), []byte("q")
			a := c.nodes[0]
			b := c.nodes[1]
			n := c.nodes[coordinator]
			at := c.stamp()
			unchanged := c.putNewer(a, cell{at - 1, 1})
			c.put(b, cell{at, wiped})
			c.putCellAt(a, markPK, "l", cell{at, 1})
			c.putCellAt(b, markPK, "m", cell{at, 1})
			c.putCellAt(b, otherPK, "k", cell{at, wiped})
			c.Run(time.Second)
			p, q := layout.PrefixOf(markPK), layout.PrefixOf(otherPK)
			group := gc.ReplicaGroup{Set: c.View.Live[0], Prefixes: []layout.Prefix{min(p, q), max(p, q)}}
			trips := c.do(n, func(ctx context.Context) {
				err := n.tables.collector.RunRound(ctx, []gc.ReplicaGroup{group}, at)
				if _, ok := errors.AsType[*repair.SkippedRowsError](err); !ok {
					t.Errorf("round: %v", err)
				}
			})
			b.waited += time.Hour
			c.do(b, func(ctx context.Context) {
				if err := b.tables.collector.PurgeTombstones(ctx, group.Prefixes...); err != nil {
					t.Error(err)
				}
			})
			if kept := b.storedCell(markPK, "k") != nil; kept != (mutant == "") || !unchanged() {
				t.Errorf("mutant %q: tombstone kept: %v; row unchanged: %v", mutant, kept, unchanged())
			}
			synced := b.storedCell(markPK, "l") != nil && a.storedCell(markPK, "m") != nil
			if collected := b.storedCell(otherPK, "k") == nil; !synced || !collected || trips > 40 {
				t.Errorf("other rows synced: %v; collected: %v; %d round trips", synced, collected, trips)
			}
		}
	}
}

// An unsupported tombstone is not purged even if all replicas have it, and does not hold up later tombstones.
func TestUnsupportedTombstoneIsKept(t *testing.T) {
	c := newGCCluster(t)
	at := c.stamp()
	var unchanged []func() bool
	for _, n := range c.nodes {
		unchanged = append(unchanged, c.putNewer(n, cell{at - 1, wiped}))
		c.putCellAt(n, markPK, "l", cell{at, wiped})
	}
	c.Run(time.Second)
	c.mustCollect(c.nodes[0], at)
	for i, n := range c.nodes {
		if other := n.storedCell(markPK, "l"); !unchanged[i]() || other != nil {
			t.Errorf("node %d: unchanged: %v; the other tombstone: %x", i, unchanged[i](), other)
		}
	}
}
