package integration

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/node"
	"granary/sim/sched"
)

// rollBack stores objects on two of three machines while the third is down. It restores one of the two from
// an older backup. That one and the third then answer together, and neither has the objects. It returns how
// many objects were denied, and how many are there after all machines are back.
func rollBack(t *testing.T, seed uint64, mutants ...string) (denied, there int) {
	t.Helper()
	w, c := spareWorld(t, seed, mutants...)
	a := w.Machines[0]
	b := w.Machines[1]
	late := w.Machines[2]
	w.mustRun(t, 5*time.Second)
	before := b.Backup()
	w.Crash(late)
	w.mustRun(t, time.Second)
	for i := range 20 {
		c.expect(200, "PUT", fmt.Sprintf("/photos/%03d", i), []byte("known to two"))
	}
	w.mustRun(t, 3*time.Second)
	w.Crash(b)
	w.mustRun(t, 100*time.Millisecond)
	w.RollBack(b, before)
	w.Boot(b)
	w.mustRun(t, time.Second)
	w.Boot(late)
	w.Crash(a)
	w.mustRun(t, 2*time.Second)
	c.at = 3
	for i := range 20 {
		if c.do("GET", fmt.Sprintf("/photos/%03d", i), nil).Code == 404 {
			denied++
		}
	}
	w.Boot(a)
	w.mustRun(t, time.Second)
	if err := w.Sched.RunUntil(2*time.Minute, func() bool { return isInSync(b) && isInSync(late) }); err != nil {
		t.Fatalf("seed %d: %s", seed, w.DescribeMigration())
	}
	w.mustRun(t, 30*time.Second)
	w.Crash(a)
	w.mustRun(t, 10*time.Second)
	for i := range 20 {
		if c.do("GET", fmt.Sprintf("/photos/%03d", i), nil).Code == 200 {
			there++
		}
	}
	return denied, there
}

// A virtual machine is restored from an old image, with its old store id. Its peers know a later state of
// that store, and so detect the rollback. The machine gets a new store id, and answers no reads until it has
// all acknowledged data again.
func TestRolledBackStoreIsDetected(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("membership: a rolled-back store serves") {
		for seed := range uint64(3) {
			denied, there := rollBack(t, seed, mutant)
			if (denied > 0) != (mutant != "") || (there != 20 && mutant == "") {
				t.Errorf("seed %d, mutant %q: of 20 acknowledged objects %d were denied, and %d are there",
					seed, mutant, denied, there)
			}
		}
	}
}

// A store that has just started may have been rolled back. Until that is ruled out it assigns no timestamps
// to K2V values, because it may have used them before.
func TestNoTimestampsBeforeRollbackCheck(t *testing.T) {
	w, c := newBucket(t, 1)
	b := w.Machines[1]
	items := w.makeBucket(t, "items")
	w.Crash(b)
	w.mustRun(t, time.Second)
	c.ok(w.Net.Model().Isolate(b.Name))
	w.Boot(b)
	w.mustRun(t, time.Second)
	err := w.Do(time.Minute, func(ctx context.Context) error {
		return w.RunOn(ctx, b, func(ctx context.Context, n *node.Node) error {
			return insertPlain(ctx, n, items)
		})
	})
	if !errors.Is(err, quorum.ErrUnavailable) || errors.Is(err, quorum.ErrUnknown) {
		t.Errorf("%v: want that nothing was written", err)
	}
}

// Peers detect a rollback even if they have restarted since they observed the later state.
func TestRollbackDetectedAfterPeerRestart(t *testing.T) {
	w, c := newBucket(t, 1)
	b := w.Machines[1]
	before := b.Backup()
	for i := range 5 {
		c.expect(200, "PUT", fmt.Sprintf("/photos/%d", i), []byte("meow"))
	}
	w.mustRun(t, 12*time.Second) // peers store the heard state every ten seconds
	for _, m := range w.Machines {
		w.Crash(m)
	}
	w.mustRun(t, time.Second)
	w.RollBack(b, before)
	for _, m := range w.Machines {
		w.Boot(m)
	}
	w.mustRun(t, 5*time.Second)
	for _, m := range w.Machines {
		if whole := isInSync(m); whole == (m == b) {
			t.Errorf("%s answers for everything: %v", m.Name, whole)
		}
	}
	if err := w.Sched.RunUntil(time.Minute, func() bool { return isInSync(b) }); err != nil {
		t.Error(w.DescribeMigration())
	}
}

// A node that exited because of a rollback is restarted, unless it was deliberately stopped in the meantime.
func TestStoppedNodeIsNotRestarted(t *testing.T) {
	for _, stopped := range []bool{false, true} {
		w, c := newBucket(t, 1)
		b := w.Machines[1]
		before := b.Backup()
		c.expect(200, "PUT", "/photos/1", []byte("meow"))
		w.mustRun(t, 2*time.Second)
		w.Kill(b)
		w.RollBack(b, before)
		w.BootIfDown(b)
		ended := func() bool { return b.Env.Dead() }
		if err := w.Sched.RunUntil(10*time.Second, ended); err != nil {
			t.Fatal(err)
		}
		if stopped {
			w.Kill(b)
		}
		w.mustRun(t, 10*time.Second)
		if b.Down() != stopped {
			t.Errorf("stopped: %v; the machine is down: %v", stopped, b.Down())
		}
	}
}
