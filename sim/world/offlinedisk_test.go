package world

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/service/rebalance"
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
			objects, a, b := c.putBlockObjects(10), w.Machines[0], w.Machines[1]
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
				a.extraDisks[0], wantLost = disk.NewImage(), offline
			}
			w.Boot(a)
			c.ok(w.pollUntil(5*time.Minute, func() bool { return !a.Down() && w.LayoutSettled() }))
			if lost := c.countUnreadable(objects); lost != wantLost {
				t.Errorf("replaced: %v; %d objects are unreadable, want %d", replaced, lost, wantLost)
			}
		}
	}
}
