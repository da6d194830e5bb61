package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/cluster/quorum"
	"granary/core/node"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

// unevenWorld returns a world with two machines in zone a, one in b, one in c, and two in d, which store
// nothing yet. It has a bucket, and a client of the third machine.
func unevenWorld(t *testing.T, mutants ...string) (*testWorld, *client) {
	t.Helper()
	testtier.SkipSlow(t)
	topology := netsim.UniformTopology("uneven", 4, 2, netsim.Path{Delay: 10 * time.Millisecond}, netsim.Path{})
	n := topology.Nodes
	topology.Nodes = []netsim.Node{n[0], n[1], n[2], n[4], n[6], n[7]}
	o := world.DefaultOptions(1, topology)
	o.Gateways = []string{n[6].Name, n[7].Name}
	o.Sched.Mutants = mutants
	w, err := newWorld(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Close)
	if err := w.FormCluster(); err != nil {
		t.Fatal(err)
	}
	key, err := w.MakeBucket("photos")
	if err != nil {
		t.Fatal(err)
	}
	return w, &client{t: t, w: w, key: key, at: 2}
}

// manage runs f with the bucket store of a machine.
func (w *testWorld) manage(m *world.Machine, f func(context.Context, *bucket.Store) error) error {
	return w.Do(time.Minute, func(ctx context.Context) error {
		return w.RunOn(ctx, m, func(ctx context.Context, n *node.Node) error { return f(ctx, n.Buckets()) })
	})
}

// A cluster of 2 + 1 + 1 nodes in three zones loses the zone with two nodes, which is half of its nodes. It
// can still create a bucket, revoke a key, and apply a layout with replacements. Afterwards it has all its
// data.
func TestZoneWithHalfOfTheNodesIsLost(t *testing.T) {
	w, c := unevenWorld(t)
	var revoked identity.Key
	b, d := w.Machines[2], w.Machines[4]
	c.ok(w.manage(b, func(ctx context.Context, s *bucket.Store) (err error) {
		revoked, err = s.Identities().CreateKey(ctx, "thief", false)
		if err == nil {
			_, err = s.ChangeGrant(ctx, "photos", revoked.ID, func(g *bucket.Grant) { g.Read = true })
		}
		return err
	}))
	for i := range 20 {
		c.expect(200, "PUT", fmt.Sprintf("/photos/%03d", i), []byte("meow"))
	}
	w.Crash(w.Machines[0])
	w.Crash(w.Machines[1])
	w.mustRun(t, 10*time.Second)

	c.expect(200, "PUT", "/films", nil)
	c.ok(w.manage(b, func(ctx context.Context, s *bucket.Store) error {
		return s.Identities().DeleteKey(ctx, revoked.ID)
	}))
	w.mustRun(t, time.Second)
	for at := 2; at < len(w.Machines); at++ {
		thief := &client{t: t, w: w, key: revoked, at: at}
		thief.expect(403, "GET", "/photos/000", nil)
	}
	before := b.Node.Cluster().LayoutNumber()
	c.ok(errors.Join(w.stage(b, w.Machines[0], -1), w.stage(b, w.Machines[1], -1), w.stage(b, d, 1<<40),
		w.stage(b, w.Machines[5], 1<<40), w.apply(b)))
	w.mustSettle(t, before)
	whole := func() bool { return isInSync(b) && isInSync(w.Machines[3]) && isInSync(d) && isInSync(w.Machines[5]) }
	if err := w.Sched.RunUntil(time.Minute, whole); err != nil {
		t.Fatal(w.DescribeMigration())
	}
	w.Crash(b)
	w.mustRun(t, 10*time.Second)
	c.at = 4
	for i := range 20 {
		c.expect(200, "GET", fmt.Sprintf("/photos/%03d", i), nil)
	}
	c.expect(200, "HEAD", "/films", nil)
	c.expect(200, "PUT", "/plays", nil)
}

// If too many zones are down for a vote, errors and the status name the missing zones.
func TestMissingZonesAreNamed(t *testing.T) {
	w, c := unevenWorld(t)
	b := w.Machines[2]
	why := func() string {
		var s membership.Status
		c.ok(w.operateOnLayout(b, func(_ context.Context, cl *membership.Cluster) error {
			s = cl.Status()
			return nil
		}))
		return s.Undecided
	}
	w.Crash(w.Machines[1])
	w.mustRun(t, 10*time.Second)
	if got := why(); got != "" {
		t.Errorf("with a node of four: %q", got)
	}
	w.Crash(w.Machines[3])
	w.mustRun(t, 10*time.Second)
	const zones = "missing zone a (1 of 2 nodes, 2 needed) and zone c (0 of 1 nodes, 1 needed)"
	if got := why(); !strings.Contains(got, zones) {
		t.Errorf("status: %q, want %q", got, zones)
	}
	err := w.manage(b, func(ctx context.Context, s *bucket.Store) error {
		_, err := s.Create(ctx, "films", c.key.ID)
		return err
	})
	if !errors.Is(err, quorum.ErrUnavailable) ||
		!strings.Contains(err.Error(), "2 of 3 zones needed, 1 answered, "+zones) {
		t.Errorf("create: %v", err)
	}
	err = w.apply(b)
	if !errors.Is(err, membership.ErrNotReady) || !strings.Contains(err.Error(), zones) {
		t.Errorf("apply: %v", err)
	}
	for _, offline := range []int{1, 3} {
		text := fmt.Sprint(err)
		if !strings.Contains(text, w.Machines[offline].Name) || strings.Contains(text, "dial") {
			t.Errorf("apply should name the offline nodes, without the errors of their connections: %v", err)
		}
	}
}

// splitCluster cuts a cluster of 2 + 1 + 1 nodes in two, through the zone with two nodes. Both sides try to create a
// bucket of the same name. It returns the number of successes.
func splitCluster(t *testing.T, mutants ...string) (made int) {
	t.Helper()
	w, c := unevenWorld(t, mutants...)
	sides := [2][]*world.Machine{{w.Machines[0], w.Machines[2], w.Machines[4]},
		{w.Machines[1], w.Machines[3], w.Machines[5]}}
	for _, one := range sides[0] {
		for _, other := range sides[1] {
			c.ok(w.Net.Model().Cut(one.Name, other.Name))
		}
	}
	w.mustRun(t, 10*time.Second)
	for i, owner := range []identity.KeyID{"one", "other"} {
		err := w.manage(sides[i][1], func(ctx context.Context, s *bucket.Store) error {
			_, err := s.Create(ctx, "films", owner)
			return err
		})
		if err == nil {
			made++
		} else if !errors.Is(err, quorum.ErrUnavailable) {
			t.Error(err)
		}
	}
	return made
}

// A zone counts for a vote only if a majority of its nodes answers. Otherwise both sides of a partition
// through a zone could decide.
func TestSplitThroughAZone(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("voters: one node counts for its zone") {
		if made := splitCluster(t, mutant); (made > 1) != (mutant != "") {
			t.Errorf("mutant %q: %d sides made a bucket of one name", mutant, made)
		}
	}
}
