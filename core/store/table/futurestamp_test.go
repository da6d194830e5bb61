package table

import (
	"context"
	"errors"
	"math"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/netsim"
	"granary/sim/testtier"
)

// ways are those in which a member can bring rows and ballots to another one. lies has the rows.
var ways = []struct {
	name string
	send func(ctx context.Context, liar, to *testNode, lies []replica.Row, at hlc.Stamp) error
}{
	{
		name: "write",
		send: func(ctx context.Context, liar, to *testNode, lies []replica.Row, at hlc.Stamp) error {
			return liar.writesTo(ctx, to, writeRequest{Items: [][]replica.Row{lies}, StampFloor: at})
		},
	},
	{
		name: "write of two items",
		send: func(ctx context.Context, liar, to *testNode, lies []replica.Row, at hlc.Stamp) error {
			return liar.writesTo(ctx, to, writeRequest{Items: [][]replica.Row{lies[:1], lies[1:]}, StampFloor: at})
		},
	},
	{
		name: "read repair",
		send: func(ctx context.Context, liar, to *testNode, lies []replica.Row, _ hlc.Stamp) error {
			return liar.writesTo(ctx, to, writeRequest{Items: [][]replica.Row{lies}, ReadRepair: true})
		},
	},
	{
		name: "write-back",
		send: func(ctx context.Context, liar, to *testNode, lies []replica.Row, at hlc.Stamp) error {
			return liar.writesTo(ctx, to, writeRequest{Items: [][]replica.Row{lies}, WriteBack: true, StampFloor: at})
		},
	},
	{
		name: "anti-entropy",
		send: func(ctx context.Context, liar, to *testNode, _ []replica.Row, _ hlc.Stamp) error {
			return to.sync(ctx, liar)
		},
	},
	{
		name: "offer",
		send: func(ctx context.Context, liar, to *testNode, _ []replica.Row, _ hlc.Stamp) error {
			return liar.sync(ctx, to)
		},
	},
	{
		name: "copy",
		send: func(ctx context.Context, liar, to *testNode, _ []replica.Row, _ hlc.Stamp) error {
			_, err := to.tables.TakeOver(ctx, liar.Env.Self(), []rowkey.Range{rowkey.RangeOfPrefixes(0, 0xffff)},
				migration.SourceRequirement{}, func(context.Context, int) error { return nil })
			return err
		},
	},
	{
		name: "prepare",
		send: func(ctx context.Context, liar, to *testNode, _ []replica.Row, at hlc.Stamp) error {
			return liar.sendPaxosRequest(ctx, to,
				replica.PaxosRequest{Phase: replica.Prepare, Ballot: replica.Ballot{Stamp: at}})
		},
	},
	{
		name: "accept",
		send: func(ctx context.Context, liar, to *testNode, lies []replica.Row, at hlc.Stamp) error {
			return liar.sendPaxosRequest(ctx, to,
				replica.PaxosRequest{
					Phase:      replica.Accept,
					Ballot:     replica.Ballot{Stamp: 1},
					Recovery:   true,
					StampFloor: at,
					Proposal:   &replica.Proposal{Head: replica.Head{}.Next(1, [16]byte{9}), Rows: lies[1:]},
				})
		},
	},
	{
		name: "learn",
		send: func(ctx context.Context, liar, to *testNode, lies []replica.Row, at hlc.Stamp) error {
			return liar.sendPaxosRequest(ctx, to,
				replica.PaxosRequest{
					Phase:    replica.Learn,
					Ballot:   replica.Ballot{Stamp: at},
					Proposal: &replica.Proposal{Head: replica.Head{Stamp: at}, Rows: lies[1:]},
				})
		},
	},
}

func (n *testNode) writesTo(ctx context.Context, to *testNode, req writeRequest) error {
	req.PK, req.Plan = markPK, migration.Plan{Newest: 1, Anchor: 1}
	_, err := methodWrite.Call(ctx, n.tables.endpoint, to.Env.Self(), &req)
	return err
}

func (n *testNode) sendPaxosRequest(ctx context.Context, to *testNode, req replica.PaxosRequest) error {
	req.Row, req.Plan = lockRow, migration.Plan{Newest: 1, Anchor: 1}
	_, err := methodPaxos.Call(ctx, n.tables.endpoint, to.Env.Self(), &req)
	return err
}

// A malicious member sends rows with maximal timestamps through every replication path. The other nodes can
// still write the same keys, plainly and conditionally, both while the member answers and after it is
// removed.
func TestFutureTimestampsCannotBlockWrites(t *testing.T) {
	testtier.SkipSlow(t)
	for _, way := range ways {
		for name, at := range map[string]func(*hlc.Clock) hlc.Stamp{
			"greatest":           func(*hlc.Clock) hlc.Stamp { return math.MaxUint64 },
			"last of a clock":    func(*hlc.Clock) hlc.Stamp { return hlc.StampMax },
			"last that is taken": (*hlc.Clock).Horizon,
		} {
			t.Run(way.name+"/"+name, func(t *testing.T) { testLiar(t, way.send, at) })
		}
	}
}

func testLiar(t *testing.T, send func(context.Context, *testNode, *testNode, []replica.Row, hlc.Stamp) error,
	stamp func(*hlc.Clock) hlc.Stamp) {
	c := newTestCluster(t, 0, false)
	c.openConnections()
	a := c.nodes[0]
	b := c.nodes[1]
	liar := c.nodes[2]
	at := stamp(a.tables.clock)
	taken := at <= a.tables.clock.Horizon()
	lie, lock := cell{at, 66}, lock{Head: replica.Head{Stamp: at}, Holder: 66, Decided: replica.Ballot{Stamp: at}}
	c.transact(liar, func(tx *replica.Tx) error {
		return errors.Join(liar.cells.Merge(tx, []byte("k"), lie), liar.locks.Merge(tx, lockRow.Sort, lock))
	})
	cells, err := liar.cells.EncodeRow([]byte("k"), lie)
	locks, failed := liar.locks.EncodeRow(lockRow.Sort, lock)
	if err := errors.Join(err, failed); err != nil {
		t.Fatal(err)
	}
	for _, n := range []*testNode{a, b} {
		c.do(liar, func(ctx context.Context) {
			if err := send(ctx, liar, n, []replica.Row{cells, locks}, at); err != nil && taken {
				t.Errorf("a row that can be exceeded was refused: %v", err)
			}
		})
	}
	if taken { // it is a row as any other, and reaches all replicas
		c.syncPair(a, liar)
		c.syncPair(b, liar)
	}
	for _, link := range [][2]string{{"a", "b"}, {"b", "a"}} { // the member answers first
		if err := c.Model.Degrade(link[0], link[1], netsim.Degradation{Delay: roundTrip / 2}); err != nil {
			t.Fatal(err)
		}
	}
	id := uint16(0)
	write := func() {
		for _, n := range []*testNode{a, b} {
			id++
			c.do(n, func(ctx context.Context) {
				if _, err := n.set(ctx, ReadAfterWrite, byte(id)); err != nil {
					t.Errorf("%s: write: %v", n.Name, err)
				}
				if got, err := n.get(ctx, ReadAfterWrite); got != byte(id) || err != nil {
					t.Errorf("%s: read %d, want %d: %v", n.Name, got, id, err)
				}
				was, err := n.holder(ctx, ReadAfterWrite)
				if err != nil {
					t.Errorf("%s: read of the lock: %v", n.Name, err)
				}
				if _, err := n.takeLock(ctx, byte(id), was, id); err != nil {
					t.Errorf("%s: conditional write: %v", n.Name, err)
				}
				if err := n.forceLock(ctx, ReadAfterWrite, byte(id), 100+id); err != nil {
					t.Errorf("%s: write of the lock: %v", n.Name, err)
				}
			})
		}
	}
	for _, n := range []*testNode{a, b} { // a fast clock made it: the next write has to be sent again
		if !taken {
			c.put(n, cell{c.stamp().Add(hlc.SkewMax / 2), 77})
		}
	}
	write()
	atOnce := map[string]error{}
	was := byte(id)
	for i, n := range []*testNode{a, b} {
		n.Env.Go("conditional write", func() {
			_, atOnce[n.Name] = n.takeLock(n.Env.Background(), 200+byte(i), was, uint16(200+i))
		})
	}
	c.Run(time.Minute)
	first, second := atOnce[a.Name], atOnce[b.Name]
	lost := errors.Is(errors.Join(first, second), errHeld)
	if len(atOnce) != 2 || (first == nil) == (second == nil) || !lost {
		t.Errorf("two conditional writes at once: %v", atOnce)
	}
	if err := c.Model.Isolate("c"); err != nil {
		t.Fatal(err)
	}
	c.Run(time.Minute)
	write()
}

// A replica refuses a row whose timestamp is too far ahead, but accepts the member's other rows. It accepts
// the row once the clocks have come close enough.
func TestRowFromTheFutureWaits(t *testing.T) {
	c := newTestCluster(t, 0, false)
	a, ahead := c.nodes[0], c.nodes[2]
	early := cell{a.tables.clock.Horizon().Add(time.Minute), 7}
	c.transact(ahead, func(tx *replica.Tx) error {
		return errors.Join(ahead.cells.Merge(tx, []byte("a"), early),
			ahead.cells.Merge(tx, []byte("b"), cell{c.stamp(), 8}))
	})
	for _, want := range []struct {
		a, b byte
		err  error
	}{
		{a: 0, b: 8, err: hlc.ErrAhead},
		{a: 7, b: 8, err: nil},
	} {
		c.do(a, func(ctx context.Context) {
			if err := a.sync(ctx, ahead); !errors.Is(err, want.err) {
				t.Errorf("sync: %v, want %v", err, want.err)
			}
		})
		c.transact(a, func(tx *replica.Tx) error {
			first, _, err := a.cells.Get(&tx.Reader, []byte("a"))
			second, _, failed := a.cells.Get(&tx.Reader, []byte("b"))
			if first.Write != want.a || second.Write != want.b {
				t.Errorf("rows %d and %d, want %d and %d", first.Write, second.Write, want.a, want.b)
			}
			return errors.Join(err, failed)
		})
		c.Run(2 * time.Minute)
	}
}

// A malicious member claims that garbage was collected up to the maximal timestamp. No replica adopts the
// claim, and writes continue.
func TestFutureGCMarksAreRejected(t *testing.T) {
	c := newTestCluster(t, 0, false)
	a := c.nodes[0]
	prefix := layout.PrefixOf(markPK)
	c.do(a, func(ctx context.Context) {
		near := a.tables.clock.MergeLimit().Add(time.Second)
		for _, at := range []hlc.Stamp{near, hlc.StampMax, math.MaxUint64} {
			if err := a.tables.Store.AdoptPurgeMark(ctx, prefix, at); !errors.Is(err, hlc.ErrAhead) {
				t.Errorf("purge mark %v: %v", at, err)
			}
			err := a.tables.Store.AdoptGCStates(ctx, []replica.GCState{{Prefix: prefix, Closed: at}}, false)
			if !errors.Is(err, hlc.ErrAhead) {
				t.Errorf("closed timestamp %v: %v", at, err)
			}
		}
		if _, err := a.set(ctx, ReadAfterWrite, 1); err != nil {
			t.Error(err)
		}
	})
}

// A row from the future at the coordinator of a GC round absorbs both a tombstone and the row that it deletes, so
// neither reaches the third replica. The round must not count that hash prefix as synced.
func TestRowFromTheFutureHoldsUpItsGCRound(t *testing.T) {
	for _, lead := range []time.Duration{-time.Hour, time.Hour} {
		c := newGCCluster(t)
		ahead := c.nodes[0]
		deleted := c.nodes[1]
		stale := c.nodes[2]
		at := c.stamp()
		c.put(stale, cell{at - 2, 1})
		c.put(deleted, cell{at - 1, wiped})
		c.transact(ahead, func(tx *replica.Tx) error {
			return ahead.cells.Merge(tx, []byte("k"), cell{deleted.tables.clock.Horizon().Add(lead), 7})
		})
		c.Run(time.Second)

		if err := c.collect(ahead, at); (err != nil) != (lead > 0) {
			t.Errorf("%v beyond the horizon: GC round: %v", lead, err)
		}
		c.syncPair(deleted, stale)
		if c.storedWrite(deleted) == 1 {
			t.Errorf("%v beyond the horizon: the deleted row has returned", lead)
		}
	}
}

// A range read does without a replica that returns a row from the future, even if that replica answers first.
func TestRangeReadIgnoresRowFromTheFuture(t *testing.T) {
	for lead, want := range map[time.Duration]byte{-time.Hour: 7, time.Hour: 1} {
		c := newTestCluster(t, 0, false)
		c.openConnections()
		ahead := c.nodes[0]
		c.write(ahead, 1)
		c.transact(ahead, func(tx *replica.Tx) error {
			return ahead.cells.Merge(tx, []byte("k"), cell{ahead.tables.clock.Horizon().Add(lead), 7})
		})

		c.do(ahead, func(ctx context.Context) {
			got, err := ReadRange(ctx, ahead.tables, ahead.cells, RangeRequest{PK: markPK})
			if err != nil || len(got.Rows) != 1 || got.Rows[0].Write != want {
				t.Errorf("%v beyond the horizon: read %v, want write %d: %v", lead, got.Rows, want, err)
			}
		})
	}
}
