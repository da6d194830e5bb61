package integration

import (
	"context"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/node"
	"granary/core/service/diagnosis"
	"granary/core/store/table/replica"
	"granary/sim/machine"
	"granary/sim/sched"
)

// chooseBit returns the draws that flip a certain bit of the first record from a key on.
func chooseBit(bit int) func() uint64 {
	draws := []uint64{0, uint64(bit)}
	return func() uint64 { draw := draws[0]; draws = draws[1:]; return draw }
}

// overwriteWithoutThird stores an object on three machines, and overwrites it while the third is down. It
// returns a backup of the first machine from before the overwrite.
func overwriteWithoutThird(t *testing.T, w *testWorld, c *client) machine.Backup {
	t.Helper()
	c.expect(200, "PUT", "/photos/k", []byte("old"))
	w.mustRun(t, 5*time.Second)
	w.Crash(w.Machines[2])
	w.mustRun(t, time.Second)
	backup := w.Machines[0].Backup()
	c.expect(200, "PUT", "/photos/k", []byte("new"))
	w.mustRun(t, 3*time.Second)
	return backup
}

// The only reachable replica of an acknowledged write has a flipped bit in the row's key. It must not report
// the row as missing, or the quorum would return the third replica's older object.
func TestFlippedRowKeyGivesNoStaleRead(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("kv: keys are not verified") {
		w, c := newBucket(t, 1, mutant)
		a := w.Machines[0]
		b := w.Machines[1]
		late := w.Machines[2]
		overwriteWithoutThird(t, w, c)
		w.Crash(b)
		w.mustRun(t, time.Second)
		key := rowsOf(a, replica.Object)[0]
		a.KV.FlipKeyBitFrom(key, chooseBit(8*len(key)-7)) // in the object's name
		w.Boot(late)
		w.mustRun(t, time.Second)
		got := c.from(2).do("GET", "/photos/k", nil)
		if stale := got.Code < 500 && got.Body.String() != "new"; stale != (mutant != "") {
			t.Errorf("mutant %q: GET returned %d %s", mutant, got.Code, got.Body)
		}
		if mutant != "" {
			continue
		}
		if w.Sched.RareStateCounts()["kv: a transaction met a damaged key"] == 0 {
			t.Error("no transaction met the damaged key")
		}
		w.mustRun(t, 15*time.Second)
		if got := c.from(2).expect(200, "GET", "/photos/k", nil); got.Body.String() != "new" {
			t.Errorf("after the restart GET returned %s", got.Body)
		}
	}
}

// A rollback goes undetected while the only node that witnessed the newer state is offline. The status warns
// of this possibility until that node returns and exposes the rollback.
func TestStatusWarnsUntilAllWitnessesConfirm(t *testing.T) {
	const warning = "has not been confirmed by"
	for _, rolledBack := range []bool{false, true} {
		w, c := newBucket(t, 1)
		a := w.Machines[0]
		b := w.Machines[1]
		late := w.Machines[2]
		backup := overwriteWithoutThird(t, w, c)
		w.mustRun(t, diagnosis.ConnectGracePeriod+10*time.Second) // b stores its record of a
		if hasWarning(t, w, 0, warning) {
			t.Error("a node that has not restarted warns")
		}
		w.Crash(a)
		w.Crash(b)
		w.mustRun(t, time.Second)
		if rolledBack {
			w.RollBack(a, backup)
		}
		w.Boot(a)
		w.Boot(late)
		w.mustRun(t, 3*time.Second)
		if !hasWarning(t, w, 0, warning+" "+b.Name) {
			t.Errorf("rolled back: %v; no warning while %s is away", rolledBack, b.Name)
		}

		// Nobody is told to bring back a node that is being replaced.
		c.ok(w.stage(late, b, -1))
		w.mustRun(t, 15*time.Second)
		if hasWarning(t, w, 0, warning) {
			t.Errorf("rolled back: %v; the warning names a node that is leaving", rolledBack)
		}
		w.Boot(b)
		w.mustRun(t, 15*time.Second)
		c.ok(w.operateOnLayout(late, func(ctx context.Context, cl *membership.Cluster) error {
			return cl.LayoutChanger().StageRevert(ctx, 0)
		}))
		if detected := w.Sched.RareStateCounts()["a store was set back"] > 0; detected != rolledBack {
			t.Errorf("rolled back: %v; detected: %v", rolledBack, detected)
		}
		w.Crash(b)
		w.mustRun(t, 30*time.Second)
		if hasWarning(t, w, 0, warning) {
			t.Errorf("rolled back: %v; the warning outlasts the confirmation", rolledBack)
		}
	}
}

// The status warns of rows that fail their checksum until they are repaired.
func TestStatusWarnsOfUnreadableRows(t *testing.T) {
	const warning = "1 metadata row of this node is unreadable"
	w, c := newBucket(t, 1)
	a := w.Machines[0]
	c.expect(200, "PUT", "/photos/k", []byte("meow"))
	a.KV.FlipValueBitFrom(rowsOf(a, replica.Object)[0], chooseBit(77))
	w.runAsClient(t, func(ctx context.Context) error {
		return w.RunOn(ctx, a, func(_ context.Context, n *node.Node) error { return n.Tables().Repairer.EnsureScrub() })
	})
	if w.mustRun(t, 5*time.Second); !hasWarning(t, w, 0, warning) {
		t.Error("no warning")
	}
	if w.mustRun(t, time.Minute); hasWarning(t, w, 0, warning) {
		t.Error("the warning outlasts the repair")
	}
}
