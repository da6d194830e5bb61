package block_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/sim/sched"
)

// met asks a node to wait for blocks that a row refers to, as if they were on their way to it. It returns the
// answer, and how long it took.
func (tn *testNode) met(p migration.Plan, blocks ...[]byte) (took time.Duration, err error) {
	tn.c.T.Helper()
	err = tn.do(func(ctx context.Context, s *testStore) error {
		ctx, cancel := tn.Env.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		start := tn.Env.Now()
		var pending []block.PendingBlock
		for _, b := range blocks {
			pending = append(pending, block.PendingBlock{
				Hash:    block.HashOf(b),
				Owner:   block.Owner{1},
				Holders: []rt.NodeID{tn.ID},
				Plan:    p,
			})
		}
		err := block.AwaitPendingForTest(ctx, s.Store, pending...)
		took = tn.Env.Now() - start
		return err
	})
	return took, err
}

// A stored block satisfies a speculative write for the plan it was sent with, as long as its reference is
// live and the store is not fenced off from that plan.
func TestAwaitPending(t *testing.T) {
	old, later := migration.Plan{Newest: 1, Anchor: 1}, migration.Guard{Newest: 2, Since: 1, Synced: 2}
	for _, mutant := range sched.MutantsToTest("speculative: copies of any layout count") {
		c := newTestCluster(t, 3, sched.Options{Seed: 1, Mutants: []string{mutant}})
		b, data := c.nodes[1], some(1, 4000)[0]
		if err := c.nodes[0].put(data, 1); err != nil {
			t.Fatal(err)
		}
		c.Run(time.Second)
		if _, err := b.met(old, data); err != nil {
			t.Errorf("a block that is here: %v", err)
		}
		b.fence(later)
		if _, err := b.met(old, data); errors.Is(err, migration.ErrOldLayout) != (mutant == "") {
			t.Errorf("mutant %q: fenced off: %v", mutant, err)
		}
		if err := c.nodes[0].release(1, block.HashOf(data)); err != nil {
			t.Fatal(err)
		}
		c.Run(time.Second)
		if _, err := c.nodes[2].met(old, data); !errors.Is(err, block.ErrReferenceDeleted) {
			t.Errorf("a reference that was deleted: %v", err)
		}
	}
}

// A call waiting for a row's blocks fails immediately when a block cannot be stored because the disk is full
// or the store is fenced off.
func TestAwaitPendingFails(t *testing.T) {
	for why, spoil := range map[error]func(h *testNode) error{
		block.ErrDiskFull: func(h *testNode) error { h.disk.Capacity = 1; return nil },
		migration.ErrOldLayout: func(h *testNode) error {
			return h.local.Update(h.Env.Background(), func(w kv.Writer) error {
				migration.Guard{Newest: 2, Since: 1, Synced: 2}.Put(w)
				return nil
			})
		},
	} {
		c := newTestCluster(t, 3, sched.Options{Seed: 1})
		a := c.nodes[0]
		b := c.nodes[1]
		blocks := some(2, 4000)
		c.Sched.After(time.Second, func() {
			b.Env.Go("spoil", func() {
				if err := spoil(b); err != nil {
					t.Error(err)
				}
			})
		})
		c.Sched.After(2*time.Second, func() {
			a.Env.Go("put", func() { _ = put(a.Env.Background(), a.store, blocks[1], 1) })
		})
		took, err := b.met(migration.Plan{Newest: 1, Anchor: 1}, blocks...)
		if !errors.Is(err, why) || took > 3*time.Second {
			t.Errorf("%v after %v, want %v as soon as it is known", err, took, why)
		}
	}
}
