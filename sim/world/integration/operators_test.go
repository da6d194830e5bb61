package integration

import (
	"fmt"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/store/table/repair"
	"granary/sim/check"
	"granary/sim/fault"
	"granary/sim/testtier"
	"granary/sim/world"
)

// injectLines starts a fault plan that is given as text.
func (c *client) injectLines(lines ...string) *world.Faults {
	var plan []fault.Event
	for _, line := range lines {
		e, err := fault.Parse(line)
		c.ok(err)
		plan = append(plan, e)
	}
	return c.w.InjectFaults(plan)
}

// healAndSettle ends all faults, and waits for the operators and for any migration.
func (c *client) healAndSettle(f *world.Faults) {
	f.HealAll()
	c.ok(c.w.pollUntil(5*time.Minute, func() bool { return !f.OperatorBusy() && c.w.LayoutSettled() }))
}

func TestRevertLayoutStep(t *testing.T) {
	testtier.SkipSlow(t)
	for _, tc := range []struct {
		name, step  string
		wantVersion uint64
		wantState   string
	}{
		{"while staged", "300ms revert-layout %s 0 for 1s", 1, "an operator discarded staged changes"},
		{"in the drop", "1s revert-layout %s 10 for 20s", 3, "a newer layout interrupted a drop"},
	} {
		w, c := withBucket(t, optionsWithSpare(1))
		drained := w.Machines[0]
		versions := c.putSmallVersions(150) // more than one batch of rows
		f := c.injectLines("0s layout-change "+drained.Name+" 0 for 1s", fmt.Sprintf(tc.step, drained.Name))
		w.mustRun(t, 2*time.Second)
		c.healAndSettle(f)

		layout := drained.Node.Cluster().Layouts().Layout
		if layout.Number != tc.wantVersion || !layout.IsStorageNode(drained.ID) {
			t.Errorf("%s: version %d has the storage nodes %v", tc.name, layout.Number, layout.StorageNodes())
		}
		if w.Sched.RareStateCounts()[tc.wantState] == 0 {
			t.Errorf("%s: the state %q was not reached", tc.name, tc.wantState)
		}
		if lost := c.countUnreadable(versions); lost > 0 {
			t.Errorf("%s: %d versions are unreadable", tc.name, lost)
		}
	}
}

// With one replica, only the node without the bucket is restored. It keeps its files, and finds their references.
func TestRestoreStep(t *testing.T) {
	c, bucketNode, other := twoNodesOneReplica(t, "")
	f := c.injectLines("0s restore "+bucketNode.Name+" for 2s", "0s restore "+other.Name+" for 3s")
	c.w.mustRun(t, time.Second)
	objects := c.putBlockObjects(10)
	c.w.mustRun(t, 2*time.Second)
	if bucketNode.Boots() != 1 || other.Boots() != 2 || !other.RecoveryHold {
		t.Fatalf("%d and %d boots, hold: %v", bucketNode.Boots(), other.Boots(), other.RecoveryHold)
	}

	c.healAndSettle(f)
	c.w.mustRun(t, 10*time.Second)
	inventories, err := c.w.Inventories()
	c.ok(err)
	if leaks := check.Leaks(inventories); len(leaks) > 0 || other.RecoveryHold || c.countUnreadable(objects) > 0 {
		t.Errorf("hold: %v, %d unreadable objects, %v", other.RecoveryHold, c.countUnreadable(objects), leaks)
	}
}

// The disk stays offline across a restart, and returns without one.
func TestOfflineDiskStep(t *testing.T) {
	o := optionsWithSpare(1)
	o.ExtraDisks = 1
	w, c := withBucket(t, o)
	objects, m := c.putBlockObjects(6), w.Machines[0]
	f := c.injectLines("0s offline-disk "+m.Name+" for good", "2s kill "+m.Name+" for 1s")
	w.mustRun(t, 10*time.Second)
	if got, want := c.countUnreadable(objects), len(m.LastDisk().Files()); got != want || want == 0 {
		t.Errorf("%d objects are unreadable, and %d are on the offline disk", got, want)
	}

	c.healAndSettle(f)
	if lost := c.countUnreadable(objects); lost > 0 || m.Boots() != 2 {
		t.Errorf("%d objects are unreadable after %d boots", lost, m.Boots())
	}
}

func TestCommandSteps(t *testing.T) {
	w, c := withBucket(t, optionsWithSpare(1))
	for _, m := range w.Machines {
		w.restartWith(t, m, newProgram)
	}
	m := w.Machines[1]
	expect := func(when string, level membership.FeatureLevel, expedited, paused bool) {
		t.Helper()
		got := fmt.Sprint(m.Node.Cluster().FeatureLevel(), m.Node.Tables().Store.GCExpedited(),
			m.Node.Jobs().Find(repair.AntiEntropyJob).State().Paused)
		if want := fmt.Sprint(level, expedited, paused); got != want {
			t.Errorf("%s: the level, expedited GC and paused repair are %s, want %s", when, got, want)
		}
	}
	expect("at first", oldProgram.Level, false, false)

	f := c.injectLines("0s pause-repair "+m.Name+" for good", "1s kill "+m.Name+" for 1s",
		"1.5s finish-upgrade * for 1s", "1.5s gc-now * for 1s")
	w.mustRun(t, 10*time.Second)
	expect("after a restart", newProgram.Level, true, true)

	c.healAndSettle(f)
	expect("after healing", newProgram.Level, true, false)
}
