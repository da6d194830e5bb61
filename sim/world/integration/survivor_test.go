package integration

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/store/bucket"
	"granary/sim/sched"
)

// destroyAllButFirst destroys the other machines and declares them lost on the first one.
func (c *client) destroyAllButFirst() {
	c.t.Helper()
	for _, m := range c.w.Machines[1:] {
		c.w.Destroy(m)
	}
	c.w.mustRun(c.t, 15*time.Second)
	for _, m := range c.w.Machines[1:] {
		c.ok(c.w.operateOnLayout(c.w.Machines[0], func(ctx context.Context, cluster *membership.Cluster) error {
			return cluster.MarkNodeLost(ctx, m.ID)
		}))
	}
}

// A node that was offline while a bucket was created gets the bucket's rows afterwards, but not the votes on its name.
// If only that node survives, its register still says that the name is free.
func TestLastNodeKeepsBucketWhoseCreationItMissed(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("loss: an outdated register overrides the bucket") {
		w, c := newBucket(t, 1, mutant)
		last := w.Machines[0]
		c.expect(200, "PUT", "/reused", nil)
		c.expect(204, "DELETE", "/reused", nil)
		w.mustRun(t, time.Second)

		w.Kill(last)
		c.from(1).expect(200, "PUT", "/reused", nil)
		c.from(1).expect(200, "PUT", "/reused/a", []byte("content"))
		c.ok(w.manage(w.Machines[1], func(ctx context.Context, s *bucket.Store) error {
			b, err := s.ByName(ctx, "reused")
			if err != nil {
				return err
			}
			return s.SetVersioning(ctx, b, bucket.Versioned)
		}))
		w.mustRun(t, 15*time.Second)
		w.Boot(last)
		w.mustRun(t, time.Minute)
		c.destroyAllButFirst()

		// Many clients create their bucket before every upload. A refused deletion rewrites the versioning state.
		c.from(0).do("PUT", "/reused", nil)
		if got := c.do("GET", "/reused/a", nil).Code; (got == 200) != (mutant == "") {
			t.Errorf("mutant %q: status %d after the bucket was created again", mutant, got)
		}
		if mutant == "" {
			c.expect(409, "DELETE", "/reused", nil)
			if c.expect(200, "PUT", "/reused/a", nil).Header().Get("X-Amz-Version-Id") == "" {
				t.Error("the bucket is no longer versioned")
			}
		}
	}
}

// New nodes cannot join without a quorum. They take over from the absent nodes once those have returned or were
// declared lost.
func TestNewNodesJoinOnceQuorumIsBack(t *testing.T) {
	for _, isLost := range []bool{false, true} {
		w := newUnjoinedMachines(t, 1, 5, membership.BuildInfo{Level: membership.LevelMax})
		first := w.Machines[0]
		absent := w.Machines[1:3]
		added := w.Machines[3:]
		c := &client{t: t, w: w}
		c.ok(w.operateOnLayout(first, func(ctx context.Context, cluster *membership.Cluster) error {
			return cluster.Joiner().Bootstrap(ctx, layout.DefaultParams(), w.InitialRole(first))
		}))
		for _, m := range absent {
			w.joinWithInitialRole(t, m)
		}
		w.mustRun(t, 15*time.Second)
		c = newPopulatedBucket(t, w).client
		c.expect(200, "PUT", "/photos/cat", []byte("meow"))
		w.mustRun(t, time.Second)

		for _, m := range absent {
			w.Kill(m)
		}
		w.mustRun(t, 15*time.Second)
		err := w.Do(time.Minute, func(ctx context.Context) error {
			return w.JoinVia(ctx, added[0], first, w.InitialRole(added[0]))
		})
		if !errors.Is(err, membership.ErrNotReady) {
			t.Fatalf("a join without a quorum: %v", err)
		}
		for _, m := range absent {
			if !isLost {
				w.Boot(m)
				c.ok(w.stage(first, m, -1))
				continue
			}
			c.ok(w.operateOnLayout(first, func(ctx context.Context, cluster *membership.Cluster) error {
				return cluster.MarkNodeLost(ctx, m.ID)
			}))
		}
		w.mustRun(t, 15*time.Second)
		for _, m := range added {
			w.joinWithInitialRole(t, m)
			if first.Node.Cluster().Routing().Node(m.ID).IsReplacement() {
				t.Fatalf("%s counts as a replacement", m.Name)
			}
		}
		w.mustRun(t, 15*time.Second)
		c.ok(w.apply(first))
		w.mustSettle(t, 1)
		c.ok(w.pollUntil(5*time.Minute, func() bool { return added[0].InSync() && added[1].InSync() }))

		w.Kill(first)
		w.mustRun(t, 15*time.Second)
		c.from(3).expectBody("/photos/cat", "meow")
		c.from(3).expect(200, "PUT", "/another", nil)
	}
}
