package table

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// cell is a register. A write keeps its id when it is retried with a higher stamp.
type cell struct {
	Stamp hlc.Stamp `cbor:"1,keyasint"`
	Write byte      `cbor:"2,keyasint"`
}

func (c cell) head() replica.Head { return replica.Head{Stamp: c.Stamp, ID: [16]byte{c.Write}} }

func (c cell) stamp() hlc.Stamp { return c.Stamp }

func (c cell) Join(o cell) cell {
	if o.head().Compare(c.head()) > 0 {
		return o
	}
	return c
}

var kindCell = codec.Register(0xf7, 1, "cell")

func cellDef() replica.TableDef[cell] {
	return replica.TableDef[cell]{
		ID:        203,
		Name:      "cell",
		Kind:      kindCell,
		PKLen:     1,
		Join:      cell.Join,
		VoteHooks: replica.VoteHooks[cell]{Head: cell.head},
		GCHooks: replica.GCHooks[cell]{
			Newest:    cell.stamp,
			Tombstone: func(c cell) bool { return c.Write >= wiped },
		},
	}
}

// wiped is the least id of writes that delete the cell.
const wiped = 200

func (n *testNode) set(ctx context.Context, level Consistency, id byte) (hlc.Stamp, error) {
	return n.tables.WriteOne(ctx, Write{
		Subject:     "cell",
		PK:          markPK,
		Consistency: level,
		Items: []WriteItem{{Voted: func(s hlc.Stamp) ([]replica.Row, error) {
			row, err := n.cells.EncodeRow([]byte("k"), cell{s, id})
			return []replica.Row{row}, err
		}}},
	})
}

func (n *testNode) get(ctx context.Context, level Consistency) (byte, error) {
	f, err := n.tables.Fetch(ctx, "cell", markPK, []byte("k"), "cell", ReadOptions{Consistency: level})
	if err != nil {
		return 0, err
	}
	defer f.Close()
	c, _, err := DecodeRow(f, n.cells, []byte("k"))
	return c.Write, err
}

// put merges a cell into one replica.
func (c *testCluster) put(n *testNode, v cell) {
	c.T.Helper()
	c.transact(n, func(tx *replica.Tx) error { return mergeUnchecked(tx, n.cells, "k", v) })
}

// transact runs a transaction of one replica.
func (c *testCluster) transact(n *testNode, f func(*replica.Tx) error) {
	c.T.Helper()
	c.do(n, func(ctx context.Context) {
		err := n.tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error { return f(rows(markPK)) })
		if err != nil {
			c.T.Error(err)
		}
	})
}

// stamp returns the current time as a stamp.
func (c *testCluster) stamp() hlc.Stamp { return hlc.Stamp(futureMark(c, 0).Stamp) }

// readMinorityWrite stores write 1 on a single replica, reads at that replica, and then reads at the other two.
// It returns the two results, and the round trips of the first read.
func readMinorityWrite(t *testing.T, level Consistency, mutant string) (first, second byte, trips int) {
	c := newTestCluster(t, 0, false, mutant)
	c.openConnections()
	c.put(c.nodes[0], cell{c.stamp(), 1})
	first, trips = c.readCell(c.nodes[0], level)
	c.isolate(c.nodes[0]) // before read repair gets anywhere at the default level
	second, _ = c.readCell(c.nodes[2], level)
	return first, second, trips
}

// Once a monotonic read has returned a write that reached only one replica, later reads return it too, even
// without querying that replica. The write-back costs one extra round.
func TestMonotonicReads(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("monotonic: no write-back") {
		first, second, trips := readMinorityWrite(t, Monotonic, mutant)
		if writesBack := mutant == ""; first != 1 || (second == 1) != writesBack || (trips == 2) != writesBack {
			t.Errorf("mutant %q: read %d in %d round trips, and then %d", mutant, first, trips, second)
		}
	}
}

// At the default level, a read does not wait for a write-back, so a later read can return an older value.
func TestMonotonicReadsNeedWriteBack(t *testing.T) {
	if first, second, trips := readMinorityWrite(t, ReadAfterWrite, ""); first != 1 || second != 0 || trips != 1 {
		t.Errorf("read %d in %d round trips, and then %d; want 1 in one, and then 0", first, trips, second)
	}
}

// A monotonic read also returns rows that it must not write back, such as block lists.
func TestMonotonicPruned(t *testing.T) {
	c := newTestCluster(t, 0, false)
	c.openConnections()
	a := c.nodes[0]
	c.put(a, cell{c.stamp(), 1})
	a.tables.RegisterPruner("cell", func(f *FetchResult) { PruneRows(f, a.cells, func([]byte) bool { return false }) })
	trips := c.do(a, func(ctx context.Context) {
		if got, err := a.get(ctx, Monotonic); got != 1 || err != nil {
			t.Errorf("read %d, %v, want 1", got, err)
		}
	})
	if trips != 1 {
		t.Errorf("%d round trips for nothing to write back", trips)
	}
}

// A monotonic read takes one round if the replicas agree, including when none of them has the row.
func TestMonotonicReadTakesOneRoundWhenReplicasAgree(t *testing.T) {
	c := newTestCluster(t, 1, false)
	c.openConnections()
	for want := range byte(2) {
		trips := c.do(c.nodes[1], func(ctx context.Context) {
			if got, err := c.nodes[1].get(ctx, Monotonic); got != want || err != nil {
				t.Errorf("read %d, %v, want %d", got, err, want)
			}
		})
		if trips != 1 {
			t.Errorf("%d round trips for %d", trips, want)
		}
		c.do(c.nodes[0], func(ctx context.Context) {
			if _, err := c.nodes[0].set(ctx, ReadAfterWrite, 1); err != nil {
				t.Error(err)
			}
			if err := c.nodes[0].Env.Sleep(ctx, time.Second); err != nil {
				t.Error(err)
			}
		})
	}
}

// A monotonic read does not write back a row with the zero head, such as that of an unfinished upload.
// Replicas may refuse such a row, and it is invisible to readers.
func TestMonotonicZeroHead(t *testing.T) {
	c := newTestCluster(t, 1, false)
	c.openConnections()
	c.put(c.nodes[0], cell{})
	trips := c.do(c.nodes[0], func(ctx context.Context) {
		if got, err := c.nodes[0].get(ctx, Monotonic); got != 0 || err != nil {
			t.Errorf("read %d, %v, want nothing", got, err)
		}
	})
	if trips != 1 {
		t.Errorf("%d round trips, want 1", trips)
	}
}

// An eventual read returns the row from the nearest replica, without a round trip if that is this node. If
// the nearest replica is unresponsive, exactly one other replica is queried.
func TestEventualRead(t *testing.T) {
	c := newTestCluster(t, 2, false)
	c.openConnections()
	a, b := c.nodes[0], c.nodes[1]
	c.put(b, cell{c.stamp(), 1})
	read := func(n *testNode) (id byte, trips int) {
		trips = c.do(n, func(ctx context.Context) {
			var err error
			if id, err = n.get(ctx, Eventual); err != nil {
				t.Error(err)
			}
		})
		return id, trips
	}
	if id, trips := read(a); id != 0 || trips != 0 {
		t.Errorf("a read %d after %d round trips", id, trips)
	}
	for _, zone := range []string{"a", "c"} {
		if err := c.Model.Isolate(zone); err != nil {
			t.Fatal(err)
		}
	}
	if id, trips := read(b); id != 1 || trips != 0 {
		t.Errorf("b, which is alone, read %d after %d round trips", id, trips)
	}
}

// The name of every consistency level can be parsed. The error for any other name lists the valid names.
func TestConsistencyNames(t *testing.T) {
	for c := ReadAfterWrite; c <= Eventual; c++ {
		if got, err := ParseConsistency(c.String()); got != c || err != nil {
			t.Errorf("%v: %v, %v", c, got, err)
		}
	}
	if _, err := ParseConsistency("strong"); !errors.Is(err, ErrBadConsistency) {
		t.Errorf("strong: %v", err)
	}
}

// With two replicas, a single reply is a read quorum and trivially agrees with itself. A monotonic read must
// still write the row back to the other replica before returning.
func TestMonotonicReadWithTwoReplicas(t *testing.T) {
	for mutant, want := range map[string]byte{"": 1, "monotonic: no write-back": 0} {
		if !sched.MutantRunsInThisBuild(mutant) {
			continue
		}
		c := newTestCluster(t, 0, false, mutant)
		c.openConnections()
		c.View.Live = []layout.QuorumSet{layout.MajorityQuorumSet(1, c.View.Live[0].Nodes[:2])}
		c.put(c.nodes[0], cell{c.stamp(), 1})
		for at, want := range []byte{1, want} {
			n := c.nodes[at]
			c.do(n, func(ctx context.Context) {
				if id, err := n.get(ctx, Monotonic); id != want || err != nil {
					t.Errorf("mutant %q: %s saw %d, %v, want %d", mutant, n.Name, id, err, want)
				}
			})
		}
	}
}
