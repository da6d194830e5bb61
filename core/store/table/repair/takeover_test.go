package repair

import (
	"context"
	"maps"
	"testing"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// replacedStore is the guard of a store that replaces a lost one.
var replacedStore = migration.Guard{Newest: 1, ReadFence: 1, Replacement: true}

// raiseWatermark raises a node's closed timestamp and GC watermark, as a GC round does.
func (c *cluster) raiseWatermark(n *node, at hlc.Stamp) {
	c.T.Helper()
	n.Do(func(ctx context.Context) {
		err := n.Rows.ChangeGCStates(ctx, 1, []layout.Prefix{layout.PrefixOf(markPK)}, func(s *replica.GCState) error {
			s.Closed, s.Watermark = at, at
			return nil
		})
		if err != nil {
			c.T.Error(err)
		}
	})
}

// putObjects stores objects with their content on one node.
func (c *cluster) putObjects(n *node, rows marks) {
	c.T.Helper()
	c.mergeRows(n, n.contents, markPK, rows)
	c.mergeRows(n, n.objects, markPK, rows)
}

// localObject returns one node's row of an object, and whether it has one.
func (c *cluster) localObject(n *node, sort string) (m mark, ok bool) {
	c.T.Helper()
	n.Do(func(context.Context) {
		err := n.Rows.ViewLocal(markPK, func(r *replica.Reader) (err error) {
			m, ok, err = n.objects.Get(r, []byte(sort))
			return err
		})
		if err != nil {
			c.T.Error(err)
		}
	})
	return m, ok
}

// copyFrom has a node copy all rows of another, as a new replica does, or as a merge of deadlocked replicas does.
func (n *node) copyFrom(source *node, merge bool) (err error) {
	takeOver := n.TakeOver
	if merge {
		takeOver = n.TakeOverReadable
	}
	n.Do(func(ctx context.Context) {
		_, err = takeOver(ctx, source.ID, everything,
			migration.SourceRequirement{Fenced: 1, Synced: 1, Emergency: merge},
			func(context.Context, int) error { return nil })
	})
	return err
}

// A merge leaves out a damaged row, and still removes the other rows that its source has deleted and purged.
func TestMergeDespiteDamagedRow(t *testing.T) {
	for _, damage := range []string{"none", "only on the older store", "at the source"} {
		t.Run(damage, func(t *testing.T) {
			c := newCluster(t, 1)
			source, older := c.nodes[0], c.nodes[1]
			c.putObjects(older, marks{"deleted": {Stamp: 5}, "hidden": {Stamp: 5}, "local": {Stamp: 20}})

			// After the purge, the source got a row that loses against the deleted one, like the marker of an upload.
			c.putObjects(source, marks{"hidden": {Stamp: 1}, "remote": {Stamp: 20}})
			c.raiseWatermark(source, 10)
			c.guard(older, replacedStore)
			switch damage {
			case "only on the older store":
				older.corruptRecord(t, keyOf(older.objects, "local"))
			case "at the source":
				source.corruptRecord(t, keyOf(source.objects, "remote"))
			}

			if err := older.copyFrom(source, true); err != nil {
				t.Fatal(err)
			}
			if _, ok := c.localObject(older, "deleted"); ok {
				t.Error("a deleted row has survived")
			}
			if got, _ := c.localObject(older, "hidden"); got.Stamp != 1 {
				t.Errorf("a deleted row has survived with timestamp %d", got.Stamp)
			}
		})
	}
}

// A row that has lost its content at the source differs from the copier's, but was not deleted. The copier has the last
// copy of that content.
func TestCopyKeepsContentThatTheSourceLacks(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("gc: a copy removes content that the source has lost") {
		for _, merge := range []bool{false, true} {
			c, rows := newCluster(t, 1, mutant), marks{"old": {Stamp: 5}, "recent": {Stamp: 20}}
			source, restored := c.nodes[0], c.nodes[1]
			c.mergeRows(source, source.objects, markPK, rows)
			c.raiseWatermark(source, 10)
			c.putObjects(restored, rows)
			c.guard(restored, replacedStore)

			if err := restored.copyFrom(source, merge); err != nil {
				t.Fatal(err)
			}
			holders := []*node{restored, source}
			if merge { // the source of a merge copies this node in turn
				holders = holders[:1]
			}
			for _, n := range holders {
				got := c.localRows(n, n.contents, markPK)
				if maps.EqualFunc(got, rows, mark.equal) != (mutant == "") {
					t.Errorf("mutant %q, merge %v: %s has the content %v", mutant, merge, n.Name, got)
				}
			}
		}
	}
}
