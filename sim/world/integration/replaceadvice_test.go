package integration

import (
	"context"
	"testing"
	"time"

	"granary/sim/world"
)

// A migration waits for a block that only a destroyed node may have. It names that node, and finishes once the
// operator has followed its advice.
func TestMigrationNamesTheNodeThatItWaitsFor(t *testing.T) {
	w, c := spareWorld(t, 1)
	c.expect(200, "PUT", "/photos/a", uniqueContent("a", 100_000))
	w.mustRun(t, 10*time.Second)
	lost, spare := w.Machines[2], w.Machines[5]
	w.Destroy(lost)
	for _, m := range w.Machines[:2] {
		m.Disk.FlipBit(m.Disk.Files()[0], 77)
	}

	c.ok(w.Do(20*time.Minute, func(ctx context.Context) error { return w.Replace(ctx, lost, spare, world.Unassign) }))
	if w.Sched.RareStateCounts()["a migration waited for a destroyed node"] == 0 {
		t.Error("the migration has finished without waiting for the node")
	}
}
