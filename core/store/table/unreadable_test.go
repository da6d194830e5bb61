package table

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/table/repair"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// corruptRow flips a bit of a node's stored row.
func (n *testNode) corruptRow(t testing.TB, key []byte) {
	t.Helper()
	draws := 0
	if !n.image.FlipValueBitFrom(key, func() uint64 { draws++; return uint64(draws-1) * 77 }) {
		t.Fatalf("no row %q", key)
	}
}

// repairRows starts the row repair of every node.
func (c *testCluster) repairRows() {
	for _, n := range c.nodes {
		c.do(n, func(context.Context) { n.tables.Repairer.StartRowRepair() })
	}
}

// fetch reads a voted row at a quorum.
func (c *testCluster) fetch(n *testNode, sort string) (v mark, ok bool, err error) {
	c.T.Helper()
	c.do(n, func(ctx context.Context) {
		var f *FetchResult
		if f, err = n.tables.Fetch(ctx, "row", markPK, []byte(sort), "a row", ReadOptions{}); err == nil {
			v, ok, err = DecodeRow(f, n.marks, []byte(sort))
			f.Close()
		}
	})
	return v, ok, err
}

// Two replicas have acknowledged a row. It is corrupted on one while the other is offline. The third replica
// missed the write, so its answer alone is insufficient. Once the offline replica returns, the row is
// repaired, and a read then needs only the repaired replica.
func TestStoryUnreadableRow(t *testing.T) {
	const mutant = "table: an unreadable row is absent"
	for _, r := range sched.MutantsToTest(mutant) {
		for seed := range uint64(3) {
			c := newTestCluster(t, seed, false, r)
			c.openConnections()
			c.repairRows()
			a := c.nodes[0]
			b := c.nodes[1]
			late := c.nodes[2]
			for _, n := range []*testNode{a, b} {
				c.mergeRows(n, n.marks, markPK, marks{"k": {Stamp: 5}})
			}
			a.corruptRow(t, keyOf(a.marks, "k"))
			if err := c.Model.Isolate("b"); err != nil {
				t.Fatal(err)
			}
			_, ok, err := c.fetch(late, "k")
			if denied := !ok && err == nil; denied != (r != "") {
				t.Fatalf("seed %d, mutant %q: denied %v, %v", seed, r, denied, err)
			}
			if r != "" {
				continue
			}
			if !errors.Is(err, replica.ErrUnreadable) || !errors.Is(err, quorum.ErrUnavailable) {
				t.Errorf("seed %d: %v", seed, err)
			}
			c.do(a, func(ctx context.Context) { a.Env.Sleep(ctx, time.Minute) })
			if s := a.Jobs.Find(repair.RowRepairJob).State(); s.Done != 0 || s.Total != 1 || s.Error == "" {
				t.Errorf("seed %d: repaired from too few: %+v", seed, s)
			}
			if err := c.Model.EndIsolation("b"); err != nil {
				t.Fatal(err)
			}
			c.do(a, func(ctx context.Context) { a.Env.Sleep(ctx, 2*time.Minute) })
			if err := c.Model.Isolate("b"); err != nil {
				t.Fatal(err)
			}
			if v, ok, err := c.fetch(late, "k"); !ok || v.Stamp != 5 {
				t.Errorf("seed %d: after the repair: %+v, %v, %v", seed, v, ok, err)
			}
			if s := a.Jobs.Find(repair.RowRepairJob).State(); s.Done != 1 || s.Error != "" {
				t.Errorf("seed %d: job %+v", seed, s)
			}
		}
	}
}

// Only one replica has learned an acknowledged conditional write, and its row is damaged. Of the two replicas from
// which the row is repaired, one has missed the write, and the other has only the proposal.
func playRepairBeforeRecovery(c *paxosCluster) error {
	c.set(lost, c.a, "c", allPhases...)
	c.set(lost, c.a, "b", replica.Learn)
	c.require(c.take(c.a, 1, 0).err)
	c.a.corruptRow(c.T, keyOf(c.a.locks, "k"))
	c.do(c.a, func(context.Context) {
		c.a.tables.Repairer.StartRowRepair()
		c.a.tables.Repairer.StartScrub()
	})
	c.Run(time.Minute)
	if n := c.a.tables.Repairer.CountLostRows(); n != 0 {
		c.T.Errorf("%d rows count as lost, although the others can recover the write", n)
	}

	c.set(lost, c.c, "b", allPhases...)
	if c.take(c.c, 2, 0).err == nil {
		return errors.New("the lock is free again, although nobody released it")
	}

	c.heal()
	c.require(c.resolve(c.b))
	c.Run(time.Minute)
	holder := c.read(c.a, Eventual).Holder
	return brokenIf(holder != 1, "the repaired row has holder %d", holder)
}

// With two replicas, a pending write cannot be recovered before the damaged row is repaired, so the repair must not
// wait for it.
func TestRepairOfTwoReplicasDespitePendingWrite(t *testing.T) {
	c := newPaxosCluster(t, "")
	c.View.Live = []layout.QuorumSet{layout.MajorityQuorumSet(1, c.View.Live[0].Nodes[:2])}
	c.mergeLock(c.a, 2)
	c.a.corruptRow(t, keyOf(c.a.locks, "k"))
	c.accept(1, c.b)
	c.repairRows()
	c.do(c.a, func(context.Context) { c.a.tables.Repairer.StartScrub() })
	c.Run(time.Minute)

	c.require(c.resolve(c.b))
	if holder := c.read(c.a, Eventual).Holder; holder != 1 {
		t.Errorf("the repaired row has holder %d", holder)
	}
}

// A damaged tombstone may never be repaired, for example on a single node. It must not stop garbage collection.
func TestUnreadableTombstoneDoesNotStopCollection(t *testing.T) {
	for _, damaged := range []bool{false, true} {
		c, otherPK := newGCCluster(t), []byte("q")
		n, at := c.nodes[0], c.stamp()
		c.View.Live = []layout.QuorumSet{layout.MajorityQuorumSet(1, []rt.NodeID{n.ID})}
		c.putCellAt(n, markPK, "k", cell{at - 1, wiped})
		c.putCellAt(n, markPK, "l", cell{at, wiped})
		if damaged {
			n.corruptRow(t, keyOf(n.cells, "k"))
		}
		runPasses := func() {
			for range 3 {
				c.Run(2 * testKeep)
				n.waited += time.Hour
				c.do(n, func(ctx context.Context) {
					if err := n.tables.collector.CollectOnce(ctx); err != nil {
						t.Errorf("damaged %v: %v", damaged, err)
					}
				})
			}
		}
		runPasses()
		c.putCellAt(n, otherPK, "k", cell{c.stamp(), wiped})
		runPasses()

		if n.storedCell(markPK, "l") != nil || n.storedCell(otherPK, "k") != nil {
			t.Errorf("damaged %v: other tombstones were not purged", damaged)
		}
		if kept := n.storedCell(markPK, "k") != nil; kept != damaged {
			t.Errorf("damaged %v: tombstone kept: %v", damaged, kept)
		}
	}
}
