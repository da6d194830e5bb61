package block_test

import (
	"context"
	"testing"
	"time"

	"granary/core/store/block"
	"granary/sim/sched"
)

// A block stays in the removal backlog if its queue entry could not be deleted.
func TestRemovalBacklogAfterFailedCommit(t *testing.T) {
	c := newTestCluster(t, 1, sched.Options{Seed: 1})
	n, data := c.nodes[0], some(1, 3000)[0]
	hash := block.HashOf(data)
	if err := n.put(data, 1); err != nil {
		t.Fatal(err)
	}
	if err := n.release(1, hash); err != nil {
		t.Fatal(err)
	}
	n.failCommit = func() bool { return !n.whole(hash) } // the queue entry is deleted after the file
	c.Run(2 * removeDelay)
	if n.whole(hash) {
		t.Fatal("the block was not removed")
	}
	if got := n.store.Local.Index.Deletions.Len(); got != 1 {
		t.Errorf("the backlog is %d, want 1", got)
	}
}

// An unreferenced block leaves the resync backlog only if the survey's transaction commits.
func TestResyncBacklogAfterFailedCommit(t *testing.T) {
	for want, fail := range []bool{false, true} {
		c := newTestCluster(t, 3, sched.Options{Seed: 1})
		n := c.nodes[0]
		n.must(func(ctx context.Context, s *testStore) error {
			err := s.queueUnreferencedRepair(ctx, block.Hash{1})
			n.failCommit = func() bool { return fail }
			return err
		})
		c.Run(time.Minute)
		if got := n.store.Local.Index.Repairs.Len(); got != int64(want) {
			t.Errorf("commit fails: %v: the backlog is %d, want %d", fail, got, want)
		}
	}
}

// A removal that was queued while the clock was years ahead does not wait for that date.
func TestRemovalAfterClockWasAhead(t *testing.T) {
	c := newTestCluster(t, 1, sched.Options{Seed: 1})
	n, data := c.nodes[0], some(1, 3000)[0]
	if err := n.put(data, 1); err != nil {
		t.Fatal(err)
	}
	n.Env.SetWallOffset(50_000 * time.Hour)
	if err := n.release(1, block.HashOf(data)); err != nil {
		t.Fatal(err)
	}
	n.Env.SetWallOffset(0)
	if c.Run(2 * removeDelay); n.whole(block.HashOf(data)) {
		t.Error("the block was not removed")
	}
}
