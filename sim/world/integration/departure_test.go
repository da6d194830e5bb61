package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/service/diagnosis"
	"granary/core/service/rebalance"
	"granary/core/store/block/repair"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

// The only replica moves to another node, which is lost halfway. The old node has everything, including the writes to
// partitions that had arrived.
func TestOnlyReplicaStaysUntilAllHasMoved(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: the only replica is given up in steps") {
		o := world.DefaultOptions(1,
			netsim.UniformTopology("near", 2, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{}))
		o.Replicas, o.Partitions = 1, 16
		o.Gateways = []string{"b1"}
		w, c := withBucket(t, o, mutant)
		objects := c.putBlockObjects(24)
		from, to := w.Machines[0], w.Machines[1]
		resync := to.Node.Jobs().Find(repair.ResyncJob)
		resync.SetSpeedLimit(blockObjectSize / 4)
		c.moveRole(from, to)
		c.ok(w.pollUntil(5*time.Minute, func() bool {
			p := from.Node.Cluster().Status().Change
			return p == nil || p.Readable > 11
		}))
		resync.Pause()
		w.mustRun(t, 10*time.Second)
		for i := range 32 {
			key := fmt.Sprint("/photos/meanwhile", i)
			objects[key] = key
			c.expect(200, "PUT", key, []byte(key))
		}

		p := from.Node.Cluster().Status().Change
		if p == nil {
			t.Fatalf("the migration is not halfway: %s", w.DescribeMigration())
		}
		c.destroyAllButFirst()
		w.mustRun(t, 10*time.Second)
		if lost := c.countUnreadable(objects); (lost > 0) != (mutant != "") {
			t.Errorf("mutant %q: %d objects are unreadable after %+v", mutant, lost, p)
		}
	}
}

// scheduleRemoval stages the end of a machine's role, and asks the cluster to do the rest.
func (c *client) scheduleRemoval(m *world.Machine) {
	c.t.Helper()
	at := c.w.Machines[c.at]
	c.ok(c.w.stage(at, m, -1))
	request := fmt.Sprintf(`{"version":%d,"yes":true}`, at.Node.Cluster().LayoutNumber()+1)
	answerOf[struct{}](c, "POST", "/v1/nodes/"+m.Name+"/schedule-removal", request)
}

// isMember reports whether any other machine that is up takes m for a member.
func (w *testWorld) isMember(m *world.Machine) bool {
	return slices.ContainsFunc(w.Machines, func(other *world.Machine) bool {
		return other != m && !other.Down() && slices.Contains(other.Node.Cluster().MemberIDs(), m.ID)
	})
}

// A removal is scheduled behind a running migration, on a node that never returns. The others finish it, unless an
// operator has changed the plan since.
func TestScheduledRemoval(t *testing.T) {
	for _, tc := range []struct {
		name                string
		meanwhile           func(c *client, leaving *world.Machine)
		isMember, isLeaving bool
		wantVersion         uint64
	}{
		{
			name:        "all restart",
			wantVersion: 3,
			meanwhile: func(c *client, _ *world.Machine) {
				for _, m := range c.w.Machines {
					c.w.Crash(m)
				}
				c.w.mustRun(t, time.Second)
				for _, m := range c.w.Machines {
					c.w.Boot(m)
				}
				c.w.mustRun(t, time.Second)
			},
		},
		{
			name:        "the operator's node stops",
			wantVersion: 3,
			meanwhile: func(c *client, _ *world.Machine) {
				c.w.Kill(c.w.Machines[c.at])
				c.at = 2
			},
		},
		{
			name:        "the node is lost",
			wantVersion: 3,
			meanwhile: func(c *client, leaving *world.Machine) {
				c.w.Destroy(leaving)
				c.w.mustRun(t, 15*time.Second)
				at := c.w.Machines[c.at]
				c.ok(c.w.operateOnLayout(at, func(ctx context.Context, cluster *membership.Cluster) error {
					return cluster.MarkNodeLost(ctx, leaving.ID)
				}))
			},
		},
		{
			name:        "reverted",
			isMember:    true,
			wantVersion: 2,
			meanwhile: func(c *client, _ *world.Machine) {
				c.w.runAsClient(t, c.w.DiscardStaged)
			},
		},
		{
			name:        "more is staged",
			isMember:    true,
			isLeaving:   true,
			wantVersion: 2,
			meanwhile: func(c *client, _ *world.Machine) {
				c.ok(c.w.stage(c.w.Machines[c.at], c.w.Machines[2], 1<<30))
			},
		},
	} {
		o := optionsWithSpare(3)
		o.Topology = netsim.UniformTopology("five", 5, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{})
		w, c := withBucket(t, o)
		objects := c.putBlockObjects(4)
		leaving, growing := w.Machines[0], w.Machines[3]
		c.at = 1
		growing.Node.Jobs().Find(rebalance.JobName).Pause()
		c.setCapacity(growing, o.Capacity)
		c.scheduleRemoval(leaving)
		w.mustRun(t, 5*time.Second)
		if s := w.Machines[2].Node.Cluster().Status(); s.Change == nil || s.Layout.Number != 2 {
			t.Fatalf("%s: the first migration is not running: %s", tc.name, w.DescribeMigration())
		}

		tc.meanwhile(c, leaving)
		growing.Node.Jobs().Find(rebalance.JobName).Resume()
		wait := time.Minute
		if !tc.isMember {
			wait = 10 * time.Minute
		}
		_ = w.pollUntil(wait, func() bool { return !w.isMember(leaving) }) // the result is checked below

		n := answerOf[diagnosis.Node](c, "GET", "/v1/nodes/"+leaving.ID.String(), "")
		version := w.Machines[c.at].Node.Cluster().LayoutNumber()
		if w.isMember(leaving) != tc.isMember || n.Leaving != tc.isLeaving || version != tc.wantVersion {
			t.Errorf("%s: member: %v, leaving: %v, version %d: %s", tc.name, w.isMember(leaving), n.Leaving, version,
				w.DescribeMigration())
		}
		if lost := c.countUnreadable(objects); lost > 0 {
			t.Errorf("%s: %d objects are unreadable", tc.name, lost)
		}
	}
}

// The migration has ended, but the node that leaves has blocks that did not fit. It stays until they do.
func TestScheduledRemovalWaitsForBlocks(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("membership: a scheduled removal does not wait for blocks") {
		c, from, to := moveToFullNode(t, func(*world.Options) {}, mutant)
		c.at = 1
		c.w.mustSettle(t, 1)
		c.scheduleRemoval(from)
		c.w.mustRun(t, 3*time.Minute)
		if c.w.isMember(from) != (mutant == "") {
			t.Fatalf("mutant %q: member: %v", mutant, c.w.isMember(from))
		}
		if mutant != "" {
			continue
		}

		limitBlocks(to, 0)
		c.ok(c.w.pollUntil(10*time.Minute, func() bool { return !c.w.isMember(from) }))
		c.w.Crash(from)
		c.expectHandoverObjects()
	}
}

// Version 0.7.0 could not read a scheduled removal.
func TestScheduledRemovalNeedsFeatureLevel(t *testing.T) {
	o := optionsWithSpare(3)
	o.FeatureLevel = membership.LevelMin
	w, _ := withBucket(t, o)
	err := w.operateOnLayout(w.Machines[0], func(ctx context.Context, c *membership.Cluster) error {
		return c.ScheduleRemoval(ctx, w.Machines[3].ID, nil)
	})
	if !errors.Is(err, membership.ErrUpgradeUnfinished) {
		t.Errorf("got %v", err)
	}
}
