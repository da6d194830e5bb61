package block_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/sim/disk"
	"granary/sim/sched"
)

// caught runs a story without and with a mutant: only the second may go wrong. bad tells how often it did.
func caught(t *testing.T, mutant string, bad func(t *testing.T, o sched.Options) int) {
	t.Helper()
	for _, m := range sched.MutantsToTest(mutant) {
		n := 0
		for seed := range uint64(4) {
			n += bad(t, sched.Options{Seed: seed, Shuffle: true, YieldPerMille: 30, Mutants: []string{m}})
		}
		if (n > 0) != (m != "") {
			t.Errorf("mutant %q: went wrong %d times", m, n)
		}
	}
}

// A block is uploaded again while it is being removed. The file that the upload found or wrote under the hash
// lock must survive.
func TestStoryRemovalAndUpload(t *testing.T) {
	caught(t, "block: removal without the mutex", func(t *testing.T, o sched.Options) (bad int) {
		c := newTestCluster(t, 1, o)
		a := c.nodes[0]
		c.commit = 3 * time.Millisecond
		a.crash()
		a.boot()
		blocks := some(60, 9000)
		var hashes []block.Hash
		for _, b := range blocks {
			hashes = append(hashes, block.HashOf(b))
			if err := a.put(b, 1); err != nil {
				t.Fatal(err)
			}
		}
		if err := a.release(1, hashes...); err != nil {
			t.Fatal(err)
		}
		a.disk.Timing = disk.SSDTiming()
		c.Run(removeDelay - 6*time.Millisecond)
		a.must(func(ctx context.Context, s *testStore) error {
			g := rt.NewGroup(a.Env, ctx)
			for i, b := range blocks {
				g.Go("upload", func(ctx context.Context) error {
					if err := a.Env.Sleep(ctx, time.Duration(i*200)*time.Microsecond); err != nil {
						return err
					}
					return put(ctx, s, b, 2)
				})
			}
			return g.Wait()
		})
		c.Run(2 * removeDelay)
		for _, b := range blocks {
			if !a.known(block.HashOf(b)) || !a.whole(block.HashOf(b)) {
				bad++
			}
		}
		return bad
	})
}

// A copy references a block whose last reference was just deleted. The block must survive.
func TestStoryLastReferenceDeletedWhileCopied(t *testing.T) {
	caught(t, "block: references not checked again", func(t *testing.T, o sched.Options) (bad int) {
		c := newTestCluster(t, 3, o)
		a, b := c.nodes[0], c.nodes[1]
		data := some(1, 4000)[0]
		h := block.HashOf(data)
		if err := a.put(data, 1); err != nil {
			t.Fatal(err)
		}
		if err := a.release(1, h); err != nil {
			t.Fatal(err)
		}
		c.Run(removeDelay / 2)
		b.must(func(ctx context.Context, s *testStore) error { return s.AddReference(ctx, h, refOf(2), nil) })
		c.Run(2 * removeDelay)
		for _, n := range c.nodes {
			if !n.known(h) || !n.whole(h) {
				bad++
			}
		}
		return bad
	})
}

// A copy arrives after the block has been removed, so its reference is refused.
func TestStoryReferenceWithoutBody(t *testing.T) {
	caught(t, "block: reference without content acknowledged", func(t *testing.T, o sched.Options) (bad int) {
		c := newTestCluster(t, 3, o)
		a, b := c.nodes[0], c.nodes[1]
		data := some(1, 4000)[0]
		h := block.HashOf(data)
		if err := a.put(data, 1); err != nil {
			t.Fatal(err)
		}
		if err := a.release(1, h); err != nil {
			t.Fatal(err)
		}
		c.Run(2 * removeDelay)
		err := b.do(func(ctx context.Context, s *testStore) error { return s.AddReference(ctx, h, refOf(2), nil) })
		if err == nil {
			bad++
		}
		return bad
	})
}

// An upload fails because syncing the new file's directory fails. A second upload of the same block finds the
// intact file in the page cache, and must not treat it as durable.
func TestStoryUnsyncedFile(t *testing.T) {
	caught(t, "block: a file counts as durable", func(t *testing.T, o sched.Options) (bad int) {
		c := newTestCluster(t, 1, o)
		a := c.nodes[0]
		data := some(1, 4000)[0]
		a.disk.FailNthSync(1)
		if err := a.put(data, 1); err == nil {
			t.Fatal("stored, though the folder was not synced")
		}
		if err := a.put(data, 2); err != nil {
			return 0
		}
		a.crash()
		a.boot()
		if !a.whole(block.HashOf(data)) {
			bad++
		}
		return bad
	})
}

// After a power failure at any point of a removal, every block recorded as present has its file.
func TestStoryCrashInRemoval(t *testing.T) {
	caught(t, "block: file removed before its record", func(t *testing.T, o sched.Options) (bad int) {
		for at := range 6 {
			c := newTestCluster(t, 1, o)
			a := c.nodes[0]
			blocks := some(20, 500)
			for _, b := range blocks {
				if err := a.put(b, 1); err != nil {
					t.Fatal(err)
				}
			}
			c.commit = 5 * time.Millisecond
			a.crash()
			a.boot()
			a.disk.Timing = disk.SSDTiming()
			for _, b := range blocks {
				if err := a.release(1, block.HashOf(b)); err != nil {
					t.Fatal(err)
				}
			}
			c.Run(removeDelay - 100*time.Millisecond + time.Duration(at*19)*time.Millisecond)
			a.crash()
			a.boot()
			for _, b := range blocks {
				if a.known(block.HashOf(b)) && !a.whole(block.HashOf(b)) {
					bad++
				}
			}
			c.Run(2 * removeDelay)
			for _, b := range blocks {
				if a.known(block.HashOf(b)) {
					t.Error("still there after another start")
				}
			}
		}
		return bad
	})
}

// A node with an outdated layout releases a block. The replicas' fence redirects it to the new replica set, a
// write quorum of which has the deletion when Release returns.
func TestStoryReleasePlannedWithAnOldLayout(t *testing.T) {
	caught(t, "block: marked with an old layout", func(t *testing.T, o sched.Options) (bad int) {
		c := newTestCluster(t, 4, o)
		a, data := c.nodes[0], some(1, 4000)[0]
		h := block.HashOf(data)
		set := func(version uint64, of ...*testNode) layout.QuorumSet {
			var ids []rt.NodeID
			for _, n := range of {
				ids = append(ids, n.ID)
			}
			return layout.MajorityQuorumSet(version, ids)
		}
		old, next := set(1, c.nodes[:3]...), set(2, c.nodes[1:]...)
		c.View = migration.View{Layout: 2, Live: []layout.QuorumSet{old, next}}
		if err := a.put(data, 1); err != nil {
			t.Fatal(err)
		}
		c.Run(time.Minute)
		a.stale = &migration.View{Layout: 1, Live: []layout.QuorumSet{old}}
		for _, n := range c.nodes[1:] {
			n.fence(migration.Guard{Newest: 2, Synced: 1})
		}
		c.nodes[2].crash()
		if err := a.release(1, h); err != nil {
			t.Fatal(err)
		}
		marked := 0
		for _, n := range []*testNode{c.nodes[1], c.nodes[3]} {
			if n.refers(h) == 0 {
				marked++
			}
		}
		if marked < next.Write {
			bad++
		}
		return bad
	})
}

// A block sent under an outdated layout is refused before its file is written.
func TestFenceIsCheckedBeforeWrite(t *testing.T) {
	c := newTestCluster(t, 3, sched.Options{Seed: 1})
	a := c.nodes[0]
	wrote := 0
	for _, n := range c.nodes {
		n.fence(migration.Guard{Newest: 2, Synced: 1})
		n.disk.Interrupt = func() { wrote++ }
	}
	if err := a.put(some(1, 4000)[0], 1); !errors.Is(err, migration.ErrOldLayout) {
		t.Errorf("a block that was planned with an old layout: %v", err)
	}
	if wrote != 0 {
		t.Errorf("%d nodes wrote it", wrote)
	}
}

// Release returns once a write quorum has responded, without waiting for an unresponsive replica.
func TestReleaseWaitsForAQuorumOnly(t *testing.T) {
	c := newTestCluster(t, 3, sched.Options{Seed: 1})
	a, data := c.nodes[0], some(1, 4000)[0]
	if err := a.put(data, 1); err != nil {
		t.Fatal(err)
	}
	if err := a.release(2, block.HashOf(data)); err != nil { // so that all connections are there
		t.Fatal(err)
	}
	c.Run(time.Minute)
	c.Sched.After(0, c.nodes[2].Env.Pause)
	c.Run(time.Millisecond)
	start := a.Env.Now()
	if err := a.release(1, block.HashOf(data)); err != nil {
		t.Fatal(err)
	}
	if took := a.Env.Now() - start; took > 2*roundTrip {
		t.Errorf("released after %v, a round trip is %v", took, roundTrip)
	}
}
