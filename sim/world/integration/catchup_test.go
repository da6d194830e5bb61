package integration

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/store/block/repair"
	"granary/core/store/table"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

// catchingUp is a world in which a store of zone b has not caught up with the version that is read. A change
// to the next version is in progress, and cannot become readable: the new nodes of the two other zones are
// paused.
type catchingUp struct {
	*testWorld
	behind, fails, left *world.Machine
}

// replaceTwoZones applies a version that replaces the nodes of zones a and c.
func (c *catchingUp) replaceTwoZones(t *testing.T) {
	t.Helper()
	come := []*world.Machine{c.Machines[3], c.Machines[5]}
	if err := errors.Join(c.stage(c.left, come[0], 1<<40), c.stage(c.left, come[1], 1<<40),
		c.stage(c.left, c.fails, -1), c.stage(c.left, c.left, -1), c.apply(c.left)); err != nil {
		t.Fatal(err)
	}
	for _, m := range come {
		m.SetPaused(true)
	}
}

// holdBlockFetches stops the node that is behind from fetching blocks, so that it cannot get in sync, until release is
// called.
func (c *catchingUp) holdBlockFetches(t *testing.T) (release func()) {
	t.Helper()
	fetching := c.behind.Node.Jobs().Find(repair.ResyncJob)
	fetching.Pause()
	return fetching.Resume
}

// catchUps are ways to be behind when the next version is applied, or soon after that.
var catchUps = map[string]func(*testing.T, *catchingUp){
	"lost before it is applied": func(t *testing.T, w *catchingUp) {
		w.loseStoreAndRejoin(t, w.behind, w.left)
		release := w.holdBlockFetches(t)
		w.mustRun(t, 30*time.Second)
		if isInSync(w.behind) {
			t.Fatal("in sync before its blocks were there")
		}
		w.replaceTwoZones(t)
		release()
	},
	"lost after it is applied": func(t *testing.T, w *catchingUp) {
		w.replaceTwoZones(t)
		w.loseStoreAndRejoin(t, w.behind, w.left)
	},
	"new with the version that is read": func(t *testing.T, w *catchingUp) {
		replaced := w.behind
		w.behind = w.Machines[4]
		before := w.left.Node.Cluster().LayoutNumber()
		if err := errors.Join(w.stage(w.left, w.behind, 1<<40), w.stage(w.left, replaced, -1),
			w.apply(w.left)); err != nil {
			t.Fatal(err)
		}
		w.Crash(w.behind)
		w.mustSettle(t, before) // without the new node
		w.Boot(w.behind)
		w.mustRun(t, 100*time.Millisecond)
		release := w.holdBlockFetches(t)
		w.mustRun(t, 10*time.Second)
		if isInSync(w.behind) {
			t.Fatal("in sync before its blocks were there")
		}
		w.replaceTwoZones(t)
		release()
	},
}

// A node is catching up with the layout version used for reads, or loses its store, when the next version is
// applied. It must finish the read version first, so that another replica can fail before the next version
// becomes readable.
func TestCatchUpWithReadVersion(t *testing.T) {
	for name, begin := range catchUps {
		for _, mutant := range sched.MutantsToTest("migration: the newest version first") {
			w, c := spareWorld(t, 1, mutant)
			s := &catchingUp{w, w.Machines[1], w.Machines[0], w.Machines[2]}
			m := &bucketProbe{client: c, text: map[int]string{}}
			for i := range 40 {
				m.put(i, 1)
			}
			if name == "lost after it is applied" { // a rebuilt copy cannot vouch for a row during the migration
				c.setConsistency("photos", table.ReadAfterWrite)
			}
			begin(t, s)
			w.mustRun(t, time.Minute)
			w.Crash(s.fails)
			w.mustRun(t, 5*time.Second)
			c.at = 2
			for i := range 40 {
				m.get(i)
			}
			if (len(m.wrong) > 0) != (mutant != "") {
				t.Errorf("%s, mutant %q: %d reads failed: %.200s\n%s", name, mutant, len(m.wrong),
					fmt.Sprint(m.wrong), w.DescribeMigration())
			}
		}
	}
}

// A store is lost just after a layout was chosen, which no other node has heard of. Other nodes may have copied the
// store behind its write fence, so the replacement must have that fence before it serves. With two voters, it has to
// vote on the layout itself.
func TestReplacementLearnsChosenLayout(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: a replacement forgets the write fence") {
		topology := netsim.UniformTopology("pair", 3, 1, netsim.Path{Delay: 10 * time.Millisecond}, netsim.Path{})
		o := world.DefaultOptions(1, topology)
		o.Replicas = 2
		o.Partitions = 4
		o.Gateways = []string{topology.Nodes[2].Name}
		w, err := newFormedCluster(t, o, mutant)
		if err != nil {
			t.Fatal(err)
		}
		other := w.Machines[0]
		lost := w.Machines[1]
		added := w.Machines[2]
		before := other.Node.Cluster().LayoutNumber()
		if err := w.stage(lost, added, 1<<40); err != nil {
			t.Fatal(err)
		}

		w.Env.Go("apply", func() {
			_ = w.WithCluster(w.Env.Background(), lost, func(ctx context.Context, c *membership.Cluster) error {
				_, err := c.LayoutChanger().ApplyStaged(ctx)
				return err
			})
		})
		isChosen := func() bool { return lost.Node.Cluster().LayoutNumber() > before }
		if err := w.Sched.RunUntil(time.Minute, isChosen); err != nil {
			t.Fatal(err)
		}
		w.Sched.Fail(w.Net.Model().Isolate(lost.Name))
		w.Crash(lost)
		w.mustRun(t, time.Second)
		w.Net.Model().ClearFaults()
		w.loseStoreAndRejoin(t, lost, other)
		if other.Node.Cluster().LayoutNumber() > before {
			t.Fatal("another node already knows the layout")
		}

		serves := func() bool { return lost.Node.Cluster().Routing().Node(lost.ID).Synced > 0 }
		if err := w.Sched.RunUntil(time.Minute, serves); err != nil {
			t.Fatal(w.DescribeMigration())
		}
		if isFenced := lost.Node.Cluster().LayoutNumber() > before; isFenced != (mutant == "") {
			t.Errorf("mutant %q: the replacement has the write fence: %v", mutant, isFenced)
		}
		w.mustSettle(t, before)
	}
}
