package integration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/node"
	"granary/core/service/rebalance"
	"granary/core/store/block"
	"granary/sim/disk"
	"granary/sim/sched"
)

// The only replica is drained while one of its disks is offline. The migration waits until the disk returns or is
// replaced.
func TestDrainWaitsForOfflineDisk(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: an offline disk has no blocks") {
		for _, replaced := range []bool{false, true} {
			o := optionsWithSpare(1)
			o.ExtraDisks = 1
			w, c := withBucket(t, o, mutant)
			objects := c.putBlockObjects(10)
			a := w.Machines[0]
			b := w.Machines[1]
			offline := len(a.Disks()[1].Files())
			a.Disks()[1].Dead = true
			c.countUnreadable(objects) // lets the node notice the failure
			w.mustRun(t, 10*time.Second)

			c.setCapacity(a, tinyCapacity>>10)
			w.mustRun(t, 30*time.Second)
			if w.LayoutSettled() != (mutant != "") {
				t.Fatalf("mutant %q: settled without %d blocks: %v", mutant, offline, w.LayoutSettled())
			}
			if mutant != "" {
				break
			}
			if state := fmt.Sprint(b.Node.Jobs().Find(rebalance.JobName).State()); !strings.Contains(state, "disk") {
				t.Errorf("the job does not name the cause: %s", state)
			}

			w.Kill(a)
			w.mustRun(t, time.Second)
			wantLost := 0
			if a.Disks()[1].Dead = false; replaced {
				a.ReplaceLastDiskForTest(disk.NewImage())
				wantLost = offline
			}
			w.Boot(a)
			c.ok(w.pollUntil(5*time.Minute, func() bool { return !a.Down() && w.LayoutSettled() }))
			if lost := c.countUnreadable(objects); lost != wantLost {
				t.Errorf("replaced: %v; %d objects are unreadable, want %d", replaced, lost, wantLost)
			}
		}
	}
}

// A bad sector may become readable again, so it prevents the lost mark, and a drain waits until its object is deleted.
func TestDrainWaitsForBadSector(t *testing.T) {
	w, c := withBucket(t, optionsWithSpare(1), "")
	objects := c.putBlockObjects(4)
	a := w.Machines[0]
	b := w.Machines[1]
	broken := a.Disk.Files()[:1]
	a.Disk.BreakSector(broken[0])

	c.setCapacity(a, tinyCapacity>>10)
	w.mustRun(t, time.Minute)
	if w.LayoutSettled() {
		t.Fatal("the drain has ended without the block")
	}
	w.runAsClient(t, func(ctx context.Context) error {
		return w.RunOn(ctx, b, func(ctx context.Context, n *node.Node) error {
			if _, err := n.BlockRepair().MarkLost(ctx, broken); !errors.Is(err, block.ErrDisk) {
				t.Errorf("marking the block lost returned %v", err)
			}
			return nil
		})
	})

	for _, target := range slices.Sorted(maps.Keys(objects)) {
		if c.do("GET", target, nil).Body.String() != objects[target] {
			c.expect(204, "DELETE", target, nil)
			delete(objects, target)
		}
	}
	c.ok(w.pollUntil(5*time.Minute, w.LayoutSettled))
	if lost := c.countUnreadable(objects); len(objects) != 3 || lost > 0 {
		t.Errorf("%d objects remain, of which %d are unreadable", len(objects), lost)
	}
}
