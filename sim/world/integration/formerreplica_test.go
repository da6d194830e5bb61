package integration

import (
	"context"
	"fmt"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/service/rebalance"
	"granary/core/store/table/replica"
	"granary/sim/sched"
	"granary/sim/world"
)

// The only new replica is lost while the former one is dropping the partition. The former replica then serves what is
// left, and takes new writes, so it must not go on dropping.
func TestLossEndsDrop(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: a drop outlives a loss") {
		for _, isLost := range []bool{false, true} {
			w, c := withBucket(t, optionsWithSpare(1), mutant)
			for i := range 300 {
				c.expect(200, "PUT", fmt.Sprint("/photos/k", i), []byte("old"))
			}
			former := w.Machines[0]
			job := former.Node.Jobs().Find(rebalance.JobName)
			w.Env.Go("operator", func() { c.ok(w.Resize(w.Env.Background(), former, tinyCapacity>>10)) })
			hasBegun := func() bool { return w.Sched.Counter("rebalance_dropped_rows_total") >= 256 }
			c.ok(w.Sched.RunUntil(time.Minute, hasBegun))
			job.Pause()
			c.ok(w.pollUntil(time.Minute, w.LayoutSettled))

			if isLost {
				c.destroyAllButFirst()
				w.mustRun(t, 10*time.Second)
			}
			c.expect(200, "PUT", "/photos/new", []byte("new"))
			before := len(rowKeys(former, replica.Object))
			job.Resume()
			w.mustRun(t, 5*time.Second)

			wantRows, wantUnreadable := 0, 0
			if isLost && mutant == "" {
				wantRows = before
			} else if isLost {
				wantUnreadable = 1
			}
			rows, unreadable := len(rowKeys(former, replica.Object)), c.countUnreadable(map[string]string{
				"/photos/new": "new"})
			if before == 0 || rows != wantRows || unreadable != wantUnreadable {
				t.Errorf("mutant %q, lost: %v: %d of %d rows are left, and %d new objects are unreadable", mutant,
					isLost, rows, before, unreadable)
			}
		}
	}
}

// migrateWithoutSpare moves all partitions of the first machine to the last one, which is down. The migration ends
// without it, so the first machine keeps its data.
func (c *client) migrateWithoutSpare() (former, straggler *world.Machine) {
	w := c.w
	former, straggler = w.Machines[0], w.Machines[len(w.Machines)-1]
	w.Kill(straggler)
	c.setCapacity(former, tinyCapacity>>10)
	c.ok(w.pollUntil(5*time.Minute, func() bool { return !former.Node.Cluster().Layouts().Migrating() }))
	return former, straggler
}

// The new replicas lose their blocks before a straggler returns. Its report lets the former replica drop the last
// copies, so it must fetch them first.
func TestStragglerFetchesFromFormerReplica(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: a straggler asks no former replica") {
		for damaged := 1; damaged <= 2; damaged++ {
			w, c := withBucket(t, optionsWithSpare(3), mutant)
			objects := c.putBlockObjects(3)
			_, straggler := c.migrateWithoutSpare()
			for _, m := range w.Machines[1:][:damaged] {
				for _, h := range m.Disk.Files() {
					c.removeFile(m, h)
				}
			}
			for _, m := range w.Machines {
				w.BootIfDown(m)
			}
			c.ok(w.pollUntil(5*time.Minute, w.LayoutSettled))

			want := len(objects)
			if mutant != "" && damaged == 2 {
				want = 0
			}
			if got := len(straggler.Disk.Files()); got != want {
				t.Errorf("mutant %q, %d damaged replicas: in sync with %d blocks, want %d", mutant, damaged, got, want)
			}
		}
	}
}

// The replicas that were in sync are lost, so a straggler copies from the former replica. It waits while a disk of
// that node is offline, although the migration has ended.
func TestStragglerWaitsForOfflineDisk(t *testing.T) {
	for _, isOffline := range []bool{false, true} {
		o := optionsWithSpare(3)
		o.ExtraDisks = 1
		w, c := withBucket(t, o)
		objects := c.putBlockObjects(10)
		former, straggler := c.migrateWithoutSpare()
		former.Disks()[1].Dead = isOffline
		c.countUnreadable(objects) // lets the node notice the failure

		lost := w.Machines[1:3]
		for _, m := range lost {
			w.Destroy(m)
		}
		w.Boot(straggler)
		w.mustRun(t, 15*time.Second)
		for _, m := range lost {
			for _, survivor := range []*world.Machine{former, straggler} {
				c.ok(w.operateOnLayout(survivor, func(ctx context.Context, cluster *membership.Cluster) error {
					return cluster.MarkNodeLost(ctx, m.ID)
				}))
			}
		}
		w.mustRun(t, 3*time.Minute)
		if isInSync(straggler) == isOffline {
			t.Errorf("offline: %v: in sync: %v, with %d of %d blocks", isOffline, isInSync(straggler),
				len(straggler.Disks()[0].Files())+len(straggler.Disks()[1].Files()), len(objects))
		}
	}
}
