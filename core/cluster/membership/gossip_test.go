package membership

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
	simnet "granary/sim/net"
	"granary/sim/sched"
)

// TestConvergence checks that changes made on both sides of a network partition reach all members soon after
// it heals.
func TestConvergence(t *testing.T) {
	for seed := range uint64(6) {
		w := newTestCluster(t, seed, 5)
		w.form(3)
		for _, m := range w.machines[3:] {
			w.join(m, m.gateway())
		}
		w.within(time.Minute, func() bool { return w.agree(5) })
		for _, zone := range []string{"a", "b"} {
			for _, other := range []string{"c", "d", "e"} {
				if err := w.net.Model().Cut(zone, other); err != nil {
					t.Fatal(err)
				}
			}
		}
		for i, m := range w.machines {
			w.must(m, func(ctx context.Context, c *Cluster) error {
				role := m.role()
				role.Node, role.Capacity = c.env.Self(), uint64(i+1)<<40
				return c.LayoutChanger().StageRole(ctx, role)
			})
		}
		w.run(30 * time.Second)
		if w.agree(5) {
			t.Fatal("the partition does nothing")
		}
		w.net.Model().ClearFaults()
		w.within(time.Minute, func() bool { return w.agree(5) })
		for _, m := range w.machines {
			pending := m.c.Status().Pending
			if len(pending) != 4 { // the first node stages the role that it has already
				t.Errorf("seed %d: %v: pending %v", seed, m, pending)
			}
		}
	}
}

// TestNewerLayoutIsFetched checks that a node that learns of a newer layout immediately fetches it from the
// peer that has it.
func TestNewerLayoutIsFetched(t *testing.T) {
	w := newTestCluster(t, 0, 3)
	w.form(3)
	w.run(10 * time.Second)
	second := w.machines[1]
	first := simnet.NodeIDOf(w.machines[0].id)
	w.must(second, func(ctx context.Context, c *Cluster) error {
		c.gossip.onNewerLayout(rt.NodeID{9}, 5) // an unknown node
		c.gossip.onNewerLayout(first, 1)        // a version that it knows
		if c.gossip.newerPeer != (rt.NodeID{}) {
			t.Error("it will ask a node that knows no newer layout")
		}
		c.gossip.onNewerLayout(first, 2)
		if peer, ok := c.gossip.nextGossipPeer(); !ok || peer != first {
			t.Errorf("it would ask %v", peer)
		}
		if c.gossip.newerPeer != (rt.NodeID{}) {
			t.Error("it asks the same node again")
		}
		return nil
	})
}

// TestClustersDoNotMix checks that documents of different clusters are never merged.
func TestClustersDoNotMix(t *testing.T) {
	w := newTestCluster(t, 2, 2)
	w.found(1, 0)
	other := w.machines[1]
	w.must(other, func(ctx context.Context, c *Cluster) error {
		return c.Joiner().Bootstrap(ctx, layout.DefaultParams(), other.role())
	})
	before := other.c.docs.cache.digest
	err := w.on(other, func(ctx context.Context, c *Cluster) error {
		_,
			err := c.mergeDocument(ctx, w.machines[0].env.Self(), w.machines[0].c.docs.doc)
		return err
	})
	if err == nil || !strings.Contains(err.Error(), "peer belongs to cluster") ||
		other.c.docs.cache.digest != before {
		t.Errorf("got %v", err)
	}
	if err := w.on(other, func(ctx context.Context, c *Cluster) error {
		return c.Joiner().Bootstrap(ctx, layout.DefaultParams(), other.role())
	}); !errors.Is(err, ErrInCluster) {
		t.Errorf("a second founding: %v", err)
	}
}

// TestAnnounceSelf checks that a node restarted with a new name and address announces them to all members,
// even if its clock is behind.
func TestAnnounceSelf(t *testing.T) {
	w := newTestCluster(t, 3, 3)
	w.form(3)
	second := w.machines[1]
	id := simnet.NodeIDOf(second.id)
	second.env.Kill()
	second.label = "renamed"
	w.boot(second)
	second.env.SetWallOffset(-time.Hour)
	second.c.config.Self.Addr = "elsewhere"
	w.must(second, func(ctx context.Context, c *Cluster) error { return c.AnnounceSelf(ctx) })
	w.within(time.Minute, func() bool { return w.agree(3) })
	for _, m := range w.machines {
		i := slices.IndexFunc(m.c.Status().Nodes, func(n NodeStatus) bool { return n.ID == id })
		if got := m.c.Status().Nodes[i].Member; got.Name != "renamed" || got.Addr != "elsewhere" {
			t.Errorf("%v knows %+v", m, got)
		}
		if got := m.c.Describe(id); got != "renamed (zone b)" {
			t.Errorf("%v calls it %s", m, got)
		}
	}
	digest := second.c.docs.cache.digest
	w.must(second, func(ctx context.Context, c *Cluster) error { return c.AnnounceSelf(ctx) })
	if second.c.docs.cache.digest != digest {
		t.Error("an update without a difference changes the document")
	}
}

// TestApply checks that the layout can change while data exists and a node is down, but not during a
// migration or without staged changes (invariant 4).
func TestApply(t *testing.T) {
	w := newTestCluster(t, 4, 5)
	w.form(3)
	apply := func() (number uint64, err error) {
		err = w.on(w.machines[2], func(ctx context.Context, c *Cluster) (err error) {
			number, err = c.LayoutChanger().ApplyStaged(ctx)
			return err
		})
		return number, err
	}
	if number, err := apply(); number != 1 || err != nil {
		t.Errorf("with nothing staged: version %d, %v", number, err)
	}
	w.join(w.machines[3], w.machines[3].role())
	w.machines[1].env.Kill()
	w.run(5 * time.Second)
	w.stay = true
	if number, err := apply(); number != 2 || err != nil {
		t.Errorf("version %d, %v", number, err)
	}
	w.join(w.machines[4], w.machines[4].role())
	if _, err := apply(); !errors.Is(err, ErrMigrating) {
		t.Errorf("while the last change is going on: %v", err)
	}
	w.stay = false
	w.boot(w.machines[1])
	for _, m := range w.machines {
		for _, f := range m.c.docs.onChange {
			f()
		}
	}
	w.within(time.Minute, func() bool { return w.agree(5) })
	if number, err := apply(); number != 3 || err != nil {
		t.Errorf("version %d, %v", number, err)
	}
	w.within(time.Minute, func() bool { return w.agree(5) })
	if n := len(w.machines[1].c.Status().Layout.StorageNodes()); n != 5 {
		t.Errorf("%d storage nodes", n)
	}
}

// TestConcurrentApplies checks that concurrent calls to ApplyStaged on any nodes yield one version, which all
// nodes learn, and that the other callers get an error (invariant 4).
func TestConcurrentApplies(t *testing.T) {
	for seed := range uint64(6) {
		w := newTestCluster(t, seed, 4)
		w.form(3)
		w.join(w.machines[3], w.machines[3].role())
		w.within(time.Minute, func() bool { return w.agree(4) })
		at := append(w.machines[:4:4], w.machines[0], w.machines[0])
		for i, err := range w.all(at, func(ctx context.Context, c *Cluster) error {
			_, err := c.LayoutChanger().ApplyStaged(ctx)
			return err
		}) {
			if err != nil && !errors.Is(err, ErrChanged) && !errors.Is(err, ErrMigrating) {
				t.Errorf("seed %d, %v: %v", seed, at[i], err)
			}
		}
		w.within(time.Minute, func() bool { return w.agree(4) })
		if n := w.machines[0].c.LayoutNumber(); n != 2 {
			t.Errorf("seed %d: version %d", seed, n)
		}
	}
}

// TestBroadcastsAreBounded checks that a silent peer cannot make gossip exchanges pile up (invariant 7).
func TestBroadcastsAreBounded(t *testing.T) {
	w := newTestCluster(t, 1, 3)
	w.form(3)
	w.machines[2].env.Kill()
	m := w.machines[0]
	w.must(m, func(_ context.Context, c *Cluster) error {
		c.gossip.startGossip(slices.Repeat([]rt.NodeID{w.machines[2].env.Self()}, 2*broadcastsMax), true)
		return nil
	})
	if n := strings.Count(w.s.DescribeTasks(), m.name+"/cluster exchange"); n != broadcastsMax {
		t.Errorf("%d concurrent exchanges, want %d", n, broadcastsMax)
	}
}

// TestClockOffset checks that each node reports its clock's offset from the median (invariant 5).
func TestClockOffset(t *testing.T) {
	w := newTestCluster(t, 5, 5)
	w.form(5)
	offsets := []time.Duration{0, 90 * time.Second, -2 * time.Hour, 100 * time.Millisecond,
		-50 * time.Millisecond}
	for i, m := range w.machines {
		m.env.SetWallOffset(offsets[i])
	}
	w.run(2 * time.Minute)
	for i, m := range w.machines {
		got := m.c.Status().ClockOffset
		if off := got - offsets[i]; max(off, -off) > 20*time.Millisecond {
			t.Errorf("%v: offset %v, want %v", m, got, offsets[i])
		}
		if m.c.clocks.timekeeper.HasWarned() != (i == 1 || i == 2) {
			t.Errorf("%v: offset %v, warned %v", m, got, m.c.clocks.timekeeper.HasWarned())
		}
		m.env.SetWallOffset(0)
	}
	w.run(2 * time.Minute)
	for _, m := range w.machines {
		off := m.c.Clocks().ClockOffset()
		if max(off, -off) > 20*time.Millisecond || m.c.clocks.timekeeper.HasWarned() {
			t.Errorf("%v: offset %v after all clocks were corrected", m, off)
		}
	}
}

// TestBadClockMovesNoOther checks that timestamps from a clock far ahead do not move other clocks, and that a
// node far behind catches up (invariant 5).
func TestBadClockMovesNoOther(t *testing.T) {
	w := newTestCluster(t, 6, 5)
	w.form(5)
	w.machines[1].env.SetWallOffset(24 * time.Hour)
	w.machines[2].env.SetWallOffset(-24 * time.Hour)
	w.must(w.machines[1], func(_ context.Context, c *Cluster) error {
		c.clock.Merge(hlc.At(c.env.Wall())) // its timestamps would not follow the jump by themselves
		return nil
	})
	right := func() hlc.Stamp { return hlc.At(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).Add(w.s.Now())) }
	for range 30 {
		for _, m := range w.machines {
			w.must(m, func(ctx context.Context, c *Cluster) error { _, err := c.clock.Now(ctx); return err })
		}
		w.run(2 * time.Second)
	}
	for i, m := range w.machines {
		ahead := m.c.clock.Last().Sub(right())
		switch {
		case i == 1:
			if ahead < 23*time.Hour {
				t.Errorf("%v is %v ahead: the test tests nothing", m, ahead)
			}
		case ahead > 0, ahead < -10*time.Second:
			t.Errorf("%v: stamps are %v ahead", m, ahead)
		}
	}
}

// TestLiarMovesNoClockStepByStep checks that a member that always sends the highest acceptable timestamp
// moves other clocks by at most hlc.SkewMax in total (invariant 5).
func TestLiarMovesNoClockStepByStep(t *testing.T) {
	w := newTestCluster(t, 10, 3)
	w.form(3)
	liar := w.machines[2]
	for range 50 {
		for _, m := range w.machines[:2] {
			liar.c.clock.Merge(m.c.clock.MergeLimit())
			w.must(liar, func(ctx context.Context, c *Cluster) error {
				return c.gossip.gossipWith(ctx, m.env.Self(), false)
			})
		}
		w.run(time.Second)
	}
	right := hlc.At(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).Add(w.s.Now()))
	for _, m := range w.machines[:2] {
		if ahead := m.c.clock.Last().Sub(right); ahead > hlc.SkewMax || ahead < hlc.SkewMax/2 {
			t.Errorf("%v: stamps are %v ahead", m, ahead)
		}
	}
}

// TestMajorityMovesClocks checks that a timestamp reached by a majority of the members is merged, however far
// ahead it is.
func TestMajorityMovesClocks(t *testing.T) {
	w := newTestCluster(t, 7, 3)
	w.form(3)
	far := hlc.At(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC))
	w.machines[0].c.clock.Merge(far)
	w.run(time.Minute)
	for _, m := range w.machines[1:] {
		if m.c.clock.Last() >= far {
			t.Fatalf("%v followed a single node", m)
		}
	}
	w.machines[1].c.clock.Merge(far)
	w.run(time.Minute)
	if got := w.machines[2].c.clock.Last(); got < far {
		t.Errorf("%v is at %v after two of three are at %v", w.machines[2], got, far)
	}
}

func TestNearest(t *testing.T) {
	w := newTestCluster(t, 8, 4)
	w.form(3)
	first := w.machines[0]
	second := w.machines[1]
	third := w.machines[2]
	role := third.role()
	role.Node, role.Zone = simnet.NodeIDOf(third.id), first.role().Zone
	w.must(second, func(ctx context.Context, c *Cluster) error {
		if err := c.LayoutChanger().StageRole(ctx, role); err != nil {
			return err
		}
		number, err := c.LayoutChanger().ApplyStaged(ctx) // the founder need not have heard of the change before
		if number != 2 {
			t.Errorf("version %d", number)
		}
		return err
	})
	w.within(time.Minute, func() bool { return w.agree(3) })
	ids := []rt.NodeID{simnet.NodeIDOf(second.id), simnet.NodeIDOf(third.id), simnet.NodeIDOf(first.id), {77}, {88}}
	want := []rt.NodeID{ids[2], ids[1], ids[0], {77}, {88}}
	if got := first.c.Nearest(ids); !slices.Equal(got, want) {
		t.Errorf("nearest %v, want %v", got, want)
	}
	if !first.c.SameZone(ids[1]) || first.c.SameZone(ids[0]) || first.c.SameZone(rt.NodeID{77}) {
		t.Error("SameZone")
	}
	outsider := w.machines[3]
	if outsider.c.SameZone(rt.NodeID{77}) || !outsider.c.SameZone(simnet.NodeIDOf(outsider.id)) {
		t.Error("two unknown zones are not one")
	}
	if d := first.c.HedgeDelay(ids[:3]); d < 20*time.Millisecond || d > 200*time.Millisecond {
		t.Errorf("hedge delay %v with 20 ms of round trip", d)
	}
	if d := first.c.HedgeDelay(ids); d != hedgeDelayUnknown {
		t.Errorf("hedge delay %v with strangers", d)
	}
}

// TestDamagedDocument checks that a node does not start with a corrupt cluster document.
func TestDamagedDocument(t *testing.T) {
	w := newTestCluster(t, 9, 1)
	w.found(1, 0)
	m := w.machines[0]
	var err error
	w.must(m, func(ctx context.Context, c *Cluster) error {
		if uerr := c.store.Update(ctx, func(w kv.Writer) error {
			w.Put(keyDocument, []byte("damage"))
			return nil
		}); uerr != nil {
			return uerr
		}
		_, err = Open(Config{
			Env:      m.env,
			Store:    c.store,
			Clock:    c.clock,
			Group:    c.group,
			Identity: m.id,
			Self:     c.config.Self,
		})
		return nil
	})
	if err == nil || !strings.Contains(err.Error(), "cluster document") {
		t.Errorf("got %v", err)
	}
}

// TestOneSuccessorIsChosen checks that when two successors of the same version are applied concurrently, one
// is chosen and the other caller gets an error.
func TestOneSuccessorIsChosen(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: layout not agreed on") {
		w := newTestCluster(t, 31, 4, mutant)
		w.form(4)
		live := w.machines[0].c.Status().Layout
		tolerant := func(p *layout.Params) { p.Tolerance = 100 }
		w.must(w.machines[0], func(ctx context.Context, c *Cluster) error {
			return c.LayoutChanger().StageParams(ctx, tolerant)
		})
		w.within(time.Minute, func() bool { return w.agree(4) })
		// one has the staged changes, the other places the live roles again
		wanted := map[*machine]*layout.Version{}
		for i, m := range w.machines[1:3] {
			params := live.Params
			if i == 1 {
				tolerant(&params)
			}
			v, err := layout.Assign(live.Roles, params, live)
			if err != nil {
				t.Fatal(err)
			}
			wanted[m] = v
		}
		w.stay = true
		live1, live2 := w.machines[1], w.machines[2]
		errs := w.all([]*machine{live1, live2}, func(ctx context.Context, c *Cluster) error {
			m := live1
			if c == live2.c {
				m = live2
			}
			return c.LayoutChanger().ApplyVersion(ctx, wanted[m])
		})
		refused := 0
		for _, err := range errs {
			if errors.Is(err, ErrChanged) {
				refused++
			} else if err != nil {
				t.Errorf("mutant %q: %v", mutant, err)
			}
		}
		if (refused == 1) != (mutant == "") {
			t.Errorf("mutant %q: %d of 2 were refused because another version was chosen", mutant, refused)
		}
	}
}

// TestProposerStopsAfterChoice checks that a chosen version becomes live without another ApplyStaged, even if
// its proposer crashed before announcing it.
func TestProposerStopsAfterChoice(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: a lost proposer is not replaced") {
		w := newTestCluster(t, 48, 4, mutant)
		w.form(3)
		w.join(w.machines[3], w.machines[3].role())
		w.within(time.Minute, func() bool { return w.agree(4) })
		doc := w.machines[0].c.docs.current()
		v, err := doc.effectiveStaged().NextVersion(doc.Layout)
		if err != nil {
			t.Fatal(err)
		}
		if w.decided[layoutRegisterKey(v.Number)], err = v.Seal(); err != nil {
			t.Fatal(err)
		}
		w.run(2 * abandonedChoiceTimeout)
		for _, m := range w.machines {
			if known := m.c.LayoutNumber() == v.Number; known != (mutant == "") || !w.agree(4) {
				t.Errorf("mutant %q: %v knows version %d, and %d was chosen", mutant, m, m.c.LayoutNumber(), v.Number)
			}
		}
	}
}
