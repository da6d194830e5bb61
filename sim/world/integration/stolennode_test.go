package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/netsim"
	"granary/sim/world"
)

// stolenNodeCluster is a cluster of four storage nodes in four zones, with some objects. The last node was stolen, and
// goes on running.
type stolenNodeCluster struct {
	*testWorld
	*client
	t      *testing.T
	thief  *world.Machine
	honest []*world.Machine
}

func newStolenNodeCluster(t *testing.T, seed uint64) *stolenNodeCluster {
	t.Helper()
	topology := netsim.UniformTopology("theft", 4, 1, netsim.Path{Delay: 10 * time.Millisecond}, netsim.Path{})
	w, c := withBucket(t, world.DefaultOptions(seed, topology))
	s := &stolenNodeCluster{testWorld: w, client: c, t: t, thief: w.Machines[3], honest: w.Machines[:3]}
	for i := range 20 {
		c.expect(200, "PUT", fmt.Sprintf("/photos/%03d", i), content(padding))
	}
	return s
}

// removeNow removes the thief, as an operator at machine at does.
func (s *stolenNodeCluster) removeNow(at *world.Machine) (r membership.RemovalResult, err error) {
	err = s.operateOnLayout(at, func(ctx context.Context, c *membership.Cluster) (err error) {
		r, err = c.Remover().RemoveNow(ctx, s.thief.ID)
		return err
	})
	return r, err
}

// refusesThief reports whether a machine refuses the thief's key.
func (s *stolenNodeCluster) refusesThief(m *world.Machine) bool {
	return !m.Down() && !m.Node.Cluster().AllowsConnection(s.thief.ID)
}

// awaitRepair runs until the honest machines have a layout without the thief, and hold all of its data.
func (s *stolenNodeCluster) awaitRepair() {
	s.t.Helper()
	err := s.Sched.RunUntil(5*time.Minute, func() bool {
		return !slices.ContainsFunc(s.honest, func(m *world.Machine) bool {
			l := m.Node.Cluster().Layouts()
			return l.Migrating() || slices.Contains(l.Layout.StorageNodes(), s.thief.ID) || !isInSync(m)
		})
	})
	if err != nil {
		s.t.Fatalf("the copies of the thief are not replaced: %s", s.DescribeMigration())
	}
}

// A stolen node that keeps running is excluded everywhere within seconds. It can neither write nor read later
// writes, while the other nodes keep serving and replace its replicas.
func TestStolenNodeIsExcluded(t *testing.T) {
	for seed := range uint64(3) {
		s := newStolenNodeCluster(t, seed)
		began := s.Sched.Now()
		r, err := s.removeNow(s.honest[1])
		if err != nil || len(r.Unnotified) != 0 || r.Delay != nil || r.Layout < 2 {
			t.Fatalf("seed %d: %+v, %v", seed, r, err)
		}
		for _, m := range s.honest {
			if took := s.Sched.Now() - began; !s.refusesThief(m) || took > 5*time.Second {
				t.Errorf("seed %d: %s admits it after %v", seed, m.Name, took)
			}
		}
		s.expect(200, "PUT", "/photos/new", []byte("secret"))
		var key identity.Key
		s.ok(s.manage(s.honest[0], func(ctx context.Context, b *bucket.Store) (err error) {
			if key, err = b.Identities().CreateKey(ctx, "new", false); err == nil {
				_, err = b.ChangeGrant(ctx, "photos", key.ID, func(g *bucket.Grant) { g.Read = true })
			}
			return err
		}))
		late := &client{t: t, w: s.testWorld, key: key}
		if got := late.do("GET", "/photos/new", nil); got.Code != 200 {
			t.Errorf("seed %d: the new key gets %d at an honest node", seed, got.Code)
		}
		for what, got := range map[string]*answer{
			"an object":                s.from(3).do("GET", "/photos/new", nil),
			"an object, by a new key":  late.from(3).do("GET", "/photos/new", nil),
			"its own copy, eventually": s.from(3).do("GET", "/photos/new", nil, "X-Granary-Consistency", "eventual"),
			"a write":                  s.from(3).do("PUT", "/photos/001", []byte("forged")),
		} {
			if got.Code < 400 {
				t.Errorf("seed %d: %s through the stolen node: %d", seed, what, got.Code)
			}
		}
		s.awaitRepair()
		s.Crash(s.honest[0]) // one of three may fail again
		s.mustRun(t, 5*time.Second)
		for i := range 20 {
			s.from(1).expect(200, "GET", fmt.Sprintf("/photos/%03d", i), nil)
		}
	}
}

// Removing a stolen node does not wait for a migration in progress. The next layout, which the cluster
// creates automatically, replaces the removed node's replicas.
func TestStolenNodeRemovalDuringMigration(t *testing.T) {
	s := newStolenNodeCluster(t, 5)
	s.ok(s.stage(s.honest[0], s.honest[0], 1<<41))
	s.ok(s.apply(s.honest[0]))
	r, err := s.removeNow(s.honest[2])
	if err != nil || !errors.Is(r.Delay, membership.ErrMigrating) {
		t.Fatalf("%+v, %v", r, err)
	}
	for _, m := range s.honest {
		if !s.refusesThief(m) {
			t.Errorf("%s admits it", m.Name)
		}
	}
	s.expect(200, "PUT", "/photos/new", []byte("written during both"))
	s.awaitRepair()
	for i := range 20 {
		s.expect(200, "GET", fmt.Sprintf("/photos/%03d", i), nil)
	}
}

// Removing a stolen node has no effect without a majority of the other nodes. An offline member learns of the
// removal when it returns.
func TestStolenNodeRemovalNeedsMajority(t *testing.T) {
	s := newStolenNodeCluster(t, 6)
	a := s.honest[0]
	b := s.honest[1]
	c := s.honest[2]
	s.Crash(b)
	s.Crash(c)
	s.mustRun(t, 5*time.Second)
	if r, err := s.removeNow(a); !errors.Is(err, membership.ErrNoMajority) || s.refusesThief(a) {
		t.Errorf("%+v, %v", r, err)
	}
	s.Boot(b)
	s.mustRun(t, 10*time.Second)
	r, err := s.removeNow(a)
	if err != nil || !slices.Equal(r.Unnotified, []rt.NodeID{c.ID}) || !s.refusesThief(a) || !s.refusesThief(b) {
		t.Errorf("%+v, %v", r, err)
	}
	s.Boot(c)
	if err := s.Sched.RunUntil(10*time.Second, func() bool { return s.refusesThief(c) }); err != nil {
		t.Errorf("%s does not learn of it: %v", c.Name, err)
	}
	s.awaitRepair()
}
