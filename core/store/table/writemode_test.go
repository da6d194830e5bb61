package table

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/feature"
	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// requireFeature implements feature.Gates.
func (c *testCluster) requireFeature(feature.Feature) error {
	if !c.atNewestLevel {
		return errors.New("the upgrade is not finished")
	}
	return nil
}

// newLinearizableCluster returns a connected cluster that has replica.FeatureLinearizable.
func newLinearizableCluster(t *testing.T, mutant string) *testCluster {
	t.Helper()
	c := newTestCluster(t, 1, false, mutant)
	c.atNewestLevel = true
	c.openConnections()
	return c
}

// silence isolates a node, and waits until the others have noticed.
func (c *testCluster) silence(n *testNode) {
	c.isolate(n)
	c.Run(10 * time.Second)
}

// targetedWrite returns a write of the voted mark "k". It appends the timestamp of each attempt to stamps.
func (n *testNode) targetedWrite(stamps *[]hlc.Stamp) Write {
	w := n.voted(put("k"), stamps)
	w.Items[0].Target = replica.RowID{Table: n.marks.ID(), Sort: []byte("k")}
	return w
}

// A write exceeds an acknowledged row from a fast clock, even if one replica of its quorum has missed that row.
func TestWriteExceedsAcknowledgedRow(t *testing.T) {
	for _, test := range []struct {
		mutant     string
		holder     int // has the row, like the silent third node
		readsFirst bool
	}{
		{mutant: "once: the own replica is not read first", holder: 0},
		{mutant: "once: the newer row is not pulled", holder: 1},
		{mutant: "once: a query asks one replica", holder: 1, readsFirst: true},
	} {
		for _, mutant := range sched.MutantsToTest(test.mutant) {
			c := newLinearizableCluster(t, mutant)
			newer := futureMark(c, time.Hour)
			for _, n := range []*testNode{c.nodes[test.holder], c.nodes[2]} {
				c.mergeRows(n, n.marks, markPK, marks{"k": newer})
			}
			c.silence(c.nodes[2])

			n := c.nodes[0]
			w := n.targetedWrite(new([]hlc.Stamp))
			w.ReadsFirst = test.readsFirst
			c.do(n, func(ctx context.Context) {
				stamp, err := n.tables.WriteOne(ctx, w)
				if hasWon := err == nil && uint64(stamp) > newer.Stamp; hasWon != (mutant == "") {
					t.Errorf("%+v, mutant %q: got timestamp %d after %d: %v", test, mutant, stamp, newer.Stamp, err)
				}
			})
		}
	}
}

// Rows from the future raise the timestamps of their own items, and not those of the rest of the batch.
func TestFutureStampStaysWithItsItems(t *testing.T) {
	for _, readsFirst := range []bool{false, true} {
		c := newLinearizableCluster(t, "")
		future := marks{"b": futureMark(c, 24*time.Hour), "d": futureMark(c, 48*time.Hour)}
		for _, n := range c.nodes {
			c.mergeRows(n, n.marks, markPK, future)
		}

		n, keys := c.nodes[0], []string{"a", "b", "c", "d"}
		w := Write{PK: markPK, ReadsFirst: readsFirst}
		attempts := 0
		for _, key := range keys {
			voted := func(s hlc.Stamp) ([]replica.Row, error) {
				attempts++
				row, err := n.marks.EncodeRow([]byte(key), mark{Stamp: uint64(s), Dead: true})
				return []replica.Row{row}, err
			}
			target := replica.RowID{Table: n.marks.ID(), Sort: []byte(key)}
			w.Items = append(w.Items, WriteItem{Voted: voted, Target: target})
		}
		c.do(n, func(ctx context.Context) {
			for i, r := range n.tables.Write(ctx, w) {
				head, wantAhead := future[keys[i]]
				isAhead := r.Stamp > hlc.At(n.Env.Wall()).Add(hlc.SkewMax)
				if r.Err != nil || uint64(r.Stamp) <= head.Stamp || isAhead != wantAhead {
					t.Errorf("reads first %v: %s has the timestamp %v: %v", readsFirst, keys[i], r.Stamp, r.Err)
				}
			}
		})
		if attempts != len(keys) {
			t.Errorf("reads first %v: %d attempts for %d items", readsFirst, attempts, len(keys))
		}
	}
}

// A newer row reaches the coordinator's replica while the only peer's vote is on its way. The replica casts the vote
// that it held at the start, and so decides the write.
func TestHeldVoteIgnoresLaterRows(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("table: the coordinator votes late") {
		c := newLinearizableCluster(t, mutant)
		c.silence(c.nodes[2])

		n := c.nodes[0]
		var stamps []hlc.Stamp
		err := errors.New("the write has not returned")
		n.Env.Go("write", func() { _, err = n.tables.WriteOne(n.Env.Background(), n.targetedWrite(&stamps)) })
		c.Run(roundTrip * 3 / 4)
		c.mergeRows(n, n.marks, markPK, marks{"k": futureMark(c, time.Second)})
		c.Run(2 * replica.WriteTimeout)

		if (err == nil) != (mutant == "") || len(stamps) != 1 {
			t.Errorf("mutant %q: %d attempts: %v", mutant, len(stamps), err)
		}
	}
}

// countUnsettledRows returns the number of voted marks that a monotonic listing leaves to its caller to confirm.
func (c *testCluster) countUnsettledRows(n *testNode) (count int) {
	c.do(n, func(ctx context.Context) {
		page, err := ListRows(ctx, n.tables, n.marks, ListRequest{PK: markPK}, ReadOptions{Consistency: Monotonic})
		if err != nil {
			c.T.Error(err)
		}
		count = len(page.Diverged)
	})
	return count
}

// If each replica has another state of a row, none is on a write quorum, and a listing must not trust any.
func TestListingNeedsAgreement(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("once: a listing takes any state") {
		c := newLinearizableCluster(t, mutant)
		for i, n := range c.nodes {
			c.mergeRows(n, n.marks, markPK, marks{"k": futureMark(c, time.Duration(i)*time.Second)})
		}
		if got := c.countUnsettledRows(c.nodes[0]); (got == 1) != (mutant == "") {
			t.Errorf("mutant %q: %d unsettled rows", mutant, got)
		}
	}
}

// A failed write that one replica has stored gets no mark, which would let a listing return it without a write-back.
func TestFailedWriteIsNotMarked(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("marks: a write is marked before it is acknowledged") {
		c := newLinearizableCluster(t, mutant)
		c.silence(c.nodes[2])
		n := c.nodes[0]
		n.refusesMark = "k"
		c.do(n, func(ctx context.Context) {
			if _, err := n.tables.WriteOne(ctx, n.targetedWrite(new([]hlc.Stamp))); err == nil {
				t.Error("a write that one replica has stored was acknowledged")
			}
		})
		c.Run(time.Second) // for any marks to arrive

		if got := c.countUnsettledRows(n); (got == 1) != (mutant == "") {
			t.Errorf("mutant %q: %d unsettled rows", mutant, got)
		}
	}
}
