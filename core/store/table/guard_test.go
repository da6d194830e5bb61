package table

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/sim/sched"
)

// setGuard sets the layouts that a node knows.
func (c *testCluster) setGuard(n *testNode, g migration.Guard) {
	c.T.Helper()
	c.do(n, func(ctx context.Context) {
		if err := n.store.Update(ctx, func(w kv.Writer) error { g.Put(w); return nil }); err != nil {
			c.T.Error(err)
		}
	})
}

// changeLayout begins a migration from a to other nodes.
func (c *testCluster) changeLayout(to string) {
	set := layout.QuorumSet{}
	for i, n := range c.nodes {
		if strings.Contains(to, n.Name[:1]) {
			set.Nodes = append(set.Nodes, n.Env.Self())
		}
		c.setGuard(n, migration.Guard{Newest: 2, Synced: uint64(max(0, 1-i))})
	}
	old, newest := layout.MajorityQuorumSet(1, c.View.Live[0].Nodes[:1]), layout.MajorityQuorumSet(2, set.Nodes)
	c.View = migration.View{Layout: 2, Live: []layout.QuorumSet{old, newest}}
	c.learn = func() { c.View = migration.View{Layout: 2, Live: []layout.QuorumSet{newest}} }
}

// retireLayout ends the migration: the new nodes are in sync, and a is read-fenced.
func (c *testCluster) retireLayout() {
	for _, n := range c.nodes {
		c.setGuard(n, migration.Guard{Newest: 2, ReadFence: 2, Synced: 2})
	}
	c.learn()
}

// layoutChange is a step-by-step story of a layout change. Nodes 0 and 1 are the old set; nodes 1 and 2 are the new
// one, and node 2 is new. Writers are at node 0, which knows only the old layout.
type layoutChange struct {
	*testCluster
	before, both, after migration.View
}

func newLayoutChange(t *testing.T, mutants ...string) *layoutChange {
	c := &layoutChange{testCluster: newTestCluster(t, 1, false, mutants...)}
	ids := c.View.Live[0].Nodes
	before, after := layout.MajorityQuorumSet(1, ids[:2]), layout.MajorityQuorumSet(2, ids[1:])
	c.before = migration.View{Layout: 1, Live: []layout.QuorumSet{before}}
	c.both = migration.View{Layout: 2, Live: []layout.QuorumSet{before, after}}
	c.after = migration.View{Layout: 2, Live: []layout.QuorumSet{after}}
	c.View = c.before
	for _, n := range c.nodes[:2] {
		c.setGuard(n, migration.Guard{Newest: 1, Synced: 1})
	}
	c.setGuard(c.nodes[2], migration.Guard{Newest: 2})
	return c
}

// put writes a mark with a view and reports whether it was acknowledged.
func (c *layoutChange) put(v migration.View, name string) (err error) {
	c.View = v
	n := c.nodes[0]
	c.do(n, func(ctx context.Context) {
		item := WriteItem{Voted: func(s hlc.Stamp) ([]replica.Row, error) {
			row, err := n.marks.EncodeRow([]byte(name), mark{Stamp: uint64(s)})
			return []replica.Row{row}, err
		}}
		ctx, cancel := n.Env.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		_, err = n.tables.WriteOne(ctx, Write{Subject: name, PK: markPK, Items: []WriteItem{item}})
	})
	return err
}

// take copies the rows of an old replica to node 2.
func (c *layoutChange) take(from int) (err error) {
	c.do(c.nodes[2], func(ctx context.Context) {
		peer := c.nodes[from].Env.Self()
		_, err = c.nodes[2].tables.TakeOver(ctx, peer, []rowkey.Range{rowkey.RangeOfPrefixes(0, 0xffff)},
			migration.SourceRequirement{Fenced: 2, Synced: 1}, func(context.Context, int) error { return nil })
	})
	return err
}

// has reports whether node 2 has a mark.
func (c *layoutChange) has(name string) (has bool) {
	n := c.nodes[2]
	c.do(n, func(context.Context) {
		err := n.tables.Store.ViewLocal(markPK, func(r *replica.Reader) (err error) {
			_, has, err = n.marks.Get(r, []byte(name))
			return err
		})
		if err != nil {
			c.T.Error(err)
		}
	})
	return has
}

// A write from a node with an outdated layout is either refused or copied to the new replica. Without the
// fence, or if the fence is raised after the copy, the write is acknowledged and then lost.
func TestWriteFence(t *testing.T) {
	tests := map[string]struct{ early, acked bool }{ // taken over before the fence; acknowledged after it
		"":                                {early: false, acked: false},
		"migration: fence after the copy": {early: true, acked: false},
		"migration: no write fence":       {early: false, acked: true},
	}
	for mutant, want := range tests {
		if !sched.MutantRunsInThisBuild(mutant) {
			continue
		}
		c := newLayoutChange(t, mutant)
		early := c.take(0)
		if (early == nil) != want.early || (early != nil && !errors.Is(early, migration.ErrOldLayout)) {
			t.Errorf("mutant %q: taken over from a node without fence: %v", mutant, early)
		}
		if err := c.put(c.before, "between"); err != nil {
			t.Errorf("mutant %q: between: %v", mutant, err)
		}
		for _, n := range c.nodes[:2] {
			c.setGuard(n, migration.Guard{Newest: 2, Synced: 1})
		}
		if early != nil {
			if err := c.take(0); err != nil {
				t.Errorf("mutant %q: %v", mutant, err)
			}
		}
		if has := c.has("between"); has == want.early {
			t.Errorf("mutant %q: acknowledged before the fence, and taken over: %v", mutant, has)
		}
		if err := c.put(c.before, "late"); (err == nil) != want.acked ||
			(err != nil && !errors.Is(err, migration.ErrOldLayout)) {
			t.Errorf("mutant %q: a write behind the fence: %v", mutant, err)
		}
		if err := c.put(c.both, "known"); err != nil || !c.has("known") {
			t.Errorf("mutant %q: a write that knows both: %v", mutant, err)
		}
	}
}

// During a layout migration, a write is acknowledged only once the new replica set has it too. That set has
// already copied the older rows, so the write would otherwise be lost with the old set.
func TestMigrationWritesToBothSets(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: written to one live set") {
		c := newLayoutChange(t, mutant)
		for _, n := range c.nodes[:2] {
			c.setGuard(n, migration.Guard{Newest: 2, Synced: 1})
		}
		if err := c.take(0); err != nil {
			t.Fatal(err)
		}
		if err := c.put(c.both, "new"); err != nil {
			t.Fatal(err)
		}
		if has := c.has("new"); has != (mutant == "") {
			t.Errorf("mutant %q: the new set has what was acknowledged: %v", mutant, has)
		}
	}
}

// A read from a replica set that is no longer live is refused, because it would miss writes that the new set
// acknowledged.
func TestReadFence(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: no read fence") {
		c := newLayoutChange(t, mutant)
		for _, n := range c.nodes[:2] {
			c.setGuard(n, migration.Guard{Newest: 2, ReadFence: 2, Synced: 2})
		}
		c.setGuard(c.nodes[2], migration.Guard{Newest: 2, Synced: 2})
		if err := c.put(c.after, "new"); err != nil {
			t.Fatal(err)
		}
		c.View = c.before
		var err error
		found := false
		c.do(c.nodes[0], func(ctx context.Context) {
			var f *FetchResult
			f, err = c.nodes[0].tables.Fetch(ctx, "row", markPK, []byte("new"), "a mark", ReadOptions{})
			if err == nil {
				_, found, err = DecodeRow(f, c.nodes[0].marks, []byte("new"))
				f.Close()
			}
		})
		stale := err == nil && !found
		if stale != (mutant != "") || (mutant == "" && !errors.Is(err, migration.ErrOldLayout)) {
			t.Errorf("mutant %q: read of the old set: found %v, %v", mutant, found, err)
		}
	}
}

// mutatingStore is a store that changes after the first read transaction.
type mutatingStore struct {
	kv.Store
	change func()
}

func (s *mutatingStore) View(f func(kv.Reader) error) error {
	err := s.Store.View(f)
	if change := s.change; change != nil {
		s.change = nil
		change()
	}
	return err
}

// A replica's read fence is raised between two transactions of a page. The replica may have dropped the
// remaining rows, so it refuses the page.
func TestPageAdmitsEveryScan(t *testing.T) {
	c := newLayoutChange(t)
	n, rows := c.nodes[0], marks{}
	for i := range 2 * pageRowsPerTx {
		rows[fmt.Sprintf("%06d", i)] = mark{Stamp: 1}
	}
	c.mergeRows(n, n.lists, markPK, rows)
	req := &pageRequest{
		Table:   200,
		PK:      markPK,
		All:     true,
		Plan:    c.before.Plan(),
		Queries: []pageQuery{{LiveLimit: pageRowsPerTx + 1, DeadLimit: 1}},
	}
	for _, tt := range []struct {
		then migration.Guard
		want error
	}{
		{then: migration.Guard{Newest: 2, Synced: 2, ReadFence: 2}, want: migration.ErrOldLayout},
		{then: migration.Guard{Newest: 2}, want: migration.ErrSyncing},
	} {
		c.setGuard(n, migration.Guard{Newest: 1, Synced: 1})
		c.do(n, func(ctx context.Context) {
			n.tables.store = &mutatingStore{n.store, func() {
				err := n.store.Update(ctx, func(w kv.Writer) error { tt.then.Put(w); return nil })
				if err != nil {
					t.Error(err)
				}
			}}
			if _, err := n.tables.handleListPage(ctx, n.Env.Self(), req); !errors.Is(err, tt.want) {
				t.Errorf("guard %+v behind the first scan: %v; want %v", tt.then, err, tt.want)
			}
		})
	}
}

// A replica that is not in sync stores a write without voting, refuses reads, and cannot be copied.
func TestUnsyncedHasNoVote(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: a syncing store votes") {
		c := newLayoutChange(t, mutant)
		c.setGuard(c.nodes[1], migration.Guard{Newest: 2, Synced: 2})
		if err := c.put(c.after, "one"); (err == nil) != (mutant != "") {
			t.Errorf("mutant %q: acknowledged with one vote: %v", mutant, err)
		}
		if !c.has("one") {
			t.Errorf("mutant %q: not stored", mutant)
		}
		alone := []rt.NodeID{c.nodes[2].Env.Self()}
		c.View = migration.View{Layout: 2, Live: []layout.QuorumSet{layout.MajorityQuorumSet(2, alone)}}
		var err error
		c.do(c.nodes[0], func(ctx context.Context) {
			var f *FetchResult
			f, err = c.nodes[0].tables.Fetch(ctx, "row", markPK, []byte("one"), "a mark", ReadOptions{})
			if err == nil {
				f.Close()
			}
		})
		if errors.Is(err, migration.ErrSyncing) != (mutant == "") {
			t.Errorf("mutant %q: read of an unsynced replica: %v", mutant, err)
		}
	}
}

// A replica with a read fence for a layout version refuses to be copied as a member of the older set. A node
// that still considers that set live may have lost its store, including writes that it acknowledged without
// this replica.
func TestFencedReplicaRefusesToBeCopied(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: copied from a read-fenced set") {
		c := newLayoutChange(t, mutant)
		c.setGuard(c.nodes[0], migration.Guard{Newest: 2, ReadFence: 2, Synced: 2})
		c.setGuard(c.nodes[1], migration.Guard{Newest: 2, Synced: 2})
		if err := c.take(0); errors.Is(err, migration.ErrOldLayout) != (mutant == "") {
			t.Errorf("mutant %q: taken over from a replica that is closed: %v", mutant, err)
		}
		if err := c.take(1); err != nil {
			t.Errorf("mutant %q: taken over from one that is not: %v", mutant, err)
		}
	}
}
