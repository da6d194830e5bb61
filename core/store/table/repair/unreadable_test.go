package repair

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/store/table/replica"
	"granary/sim/sched"
	"granary/sim/testtier"
)

// corruptRow flips a bit of a node's stored row.
func (n *node) corruptRow(t *testing.T, sort string) {
	t.Helper()
	n.corruptRecord(t, keyOf(n.voted, sort))
}

func (n *node) corruptRecord(t *testing.T, key []byte) {
	t.Helper()
	draws := 0
	if !n.image.FlipValueBitFrom(key, func() uint64 { draws++; return uint64(draws-1) * 77 }) {
		t.Fatalf("no row %q", key)
	}
}

// read reads a node's stored row.
func (n *node) read(sort string) error {
	return n.Rows.ViewLocal(markPK, func(r *replica.Reader) error {
		_, _, err := n.voted.Get(r, []byte(sort))
		return err
	})
}

// newPopulatedCluster returns a cluster whose nodes all have the same n rows, and repair unreadable ones.
func newPopulatedCluster(t *testing.T, seed uint64, n int, mutants ...string) (c *cluster, rows marks) {
	t.Helper()
	c, rows = newCluster(t, seed, mutants...), marks{}
	for i := range n {
		rows[fmt.Sprintf("%04d", i)] = mark{Stamp: 5}
	}
	for _, n := range c.nodes {
		c.mergeRows(n, n.voted, markPK, rows)
		n.Do(func(context.Context) { n.StartRowRepair() })
	}
	return c, rows
}

// An unreadable row is neither voted on nor overwritten. After repair it matches the other replicas and the
// digests are correct, for any number of neighboring rows. A row that no other replica has is removed.
func TestRowRepair(t *testing.T) {
	testtier.SkipSlow(t)
	for seed := range uint64(3) {
		c, rows := newPopulatedCluster(t, seed, 2000)
		a := c.nodes[0]
		c.mergeRows(c.nodes[1], c.nodes[1].voted, markPK, marks{"0700": {Stamp: 7}})
		c.mergeRows(a, a.voted, markPK, marks{"only here": {Stamp: 3}})
		bad := []string{"0000", "0001", "0700", "0701", "1999", "only here"}
		for _, k := range bad {
			a.corruptRow(t, k)
		}
		a.Do(func(ctx context.Context) {
			err := a.Rows.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
				return a.voted.Merge(rows(markPK), []byte("0000"), mark{Stamp: 9})
			})
			if !errors.Is(err, replica.ErrUnreadable) {
				t.Errorf("seed %d: merged into what cannot be read: %v", seed, err)
			}
			for _, k := range bad {
				if err := a.read(k); !errors.Is(err, replica.ErrUnreadable) {
					t.Errorf("seed %d: read row %s: %v", seed, k, err)
				}
			}
			a.Env.Sleep(ctx, time.Minute)
		})
		rows["0700"] = mark{Stamp: 7}
		got := c.localRows(a, a.voted, markPK)
		if len(got) != len(rows) {
			t.Errorf("seed %d: %d rows, want %d", seed, len(got), len(rows))
		}
		for _, k := range bad {
			if got[k].Stamp != rows[k].Stamp {
				t.Errorf("seed %d: row %s is %+v, want %+v", seed, k, got[k], rows[k])
			}
		}
		c.checkDigests(a)
		if s := a.Jobs.Find(RowRepairJob).State(); s.Done != int64(len(bad)) || s.Error != "" {
			t.Errorf("seed %d: job %+v", seed, s)
		}
	}
}

// Rows that cannot be repaired during an outage of the other replicas do not block other repairs, and are
// readable within a minute after the outage.
func TestRowRepairAfterOutage(t *testing.T) {
	c, _ := newPopulatedCluster(t, 1, 10)
	a := c.nodes[0]
	wait := func(d time.Duration, k string, want error) {
		t.Helper()
		a.Do(func(ctx context.Context) {
			a.Env.Sleep(ctx, d)
			if err := a.read(k); !errors.Is(err, want) {
				t.Errorf("row %s: %v, want %v", k, err, want)
			}
		})
	}
	if err := c.Model.Isolate("a1"); err != nil {
		t.Fatal(err)
	}
	a.corruptRow(t, "0000")
	wait(0, "0000", replica.ErrUnreadable)
	failed := func() bool { return a.Jobs.Find(RowRepairJob).State().Error != "" }
	if err := c.Sched.RunUntil(time.Minute, failed); err != nil {
		t.Fatal(err)
	}
	c.Model.ClearFaults()
	a.corruptRow(t, "0001")
	wait(0, "0001", replica.ErrUnreadable)
	wait(repairDelay+time.Second, "0001", nil)
	wait(time.Minute-repairDelay-2*time.Second, "0000", nil)
}

// Rows that are damaged on two replicas are repaired from the third, unless it has missed a write: that would
// silently undo an acknowledged write.
func TestRowRepairFromOneReplica(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("table: any copy repairs a row") {
		for _, stale := range []bool{false, true} {
			c, _ := newPopulatedCluster(t, 1, 300, mutant)
			bad := []string{"0000", "0001", "0002", "0298", "0299"}
			for _, n := range c.nodes[:2] {
				if stale {
					bad = bad[:1]
					c.mergeRows(n, n.voted, markPK, marks{bad[0]: {Stamp: 7}})
				}
				for _, k := range bad {
					n.corruptRow(t, k)
				}
				n.Do(func(context.Context) { n.StartScrub() })
			}
			c.Run(time.Minute)
			for _, n := range c.nodes[:2] {
				n.Do(func(context.Context) {
					for _, k := range bad {
						if err := n.read(k); (err != nil) != (stale && mutant == "") {
							t.Errorf("mutant %q, stale %v: row %s: %v", mutant, stale, k, err)
						}
					}
				})
				if !stale {
					c.checkDigests(n)
				}
			}
		}
	}
}
