package object

import (
	"bytes"
	"context"
	"io"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/s3/ssec"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/sim/check"
)

// quick has times of garbage collection that a test can wait for.
func quick() table.GCConfig {
	return table.GCConfig{WriteMax: time.Minute, ReadMax: time.Minute, Interval: 15 * time.Second}
}

// reclaimCluster is a cluster whose jobs run, with protocol steps to break.
func reclaimCluster(t *testing.T, seed uint64, mutants ...string) *testCluster {
	t.Helper()
	return reclaimBlocks(t, seed, 16*kib, mutants...)
}

func reclaimBlocks(t *testing.T, seed uint64, blockSize int64, mutants ...string) *testCluster {
	t.Helper()
	c := newClusterOf(t, seed, blockSize, flat(), quick(), mutants...)
	for _, n := range c.nodes {
		n.start()
	}
	return c
}

// start starts the jobs of a node.
func (n *testNode) start() {
	n.tables.Start()
	n.startJobs()
}

// settle waits until everything is free that can be: for GC rounds, and until all references are looked up.
func (c *testCluster) settle() {
	c.T.Helper()
	c.Run(20 * time.Minute)
}

// leaks is what check.Leaks says of the cluster, all of whose nodes hold everything.
func (c *testCluster) leaks() []check.Violation {
	c.T.Helper()
	var all []check.NodeInventory
	for _, n := range c.nodes {
		h := check.NodeInventory{
			Node:      n.Name,
			Refs:      map[check.BlockRef]bool{},
			IsReplica: func(block.Hash) bool { return true },
		}
		n.must(func(ctx context.Context, s *Store) error {
			mine, err := s.Inventory()
			h.Needs, h.Orphans = mine.Needs, mine.Orphans
			for from, more := []byte(nil), true; more && err == nil; more = from != nil {
				var page []local.BlockRef
				page, from, err = s.blocks.Local.Index.ListReferences(from, 100)
				for _, r := range page {
					h.Refs[check.BlockRef{Hash: r.Hash, Owner: r.Owner}] = true
				}
			}
			return err
		})
		all = append(all, h)
	}
	return check.Leaks(all)
}

func (c *testCluster) clean() {
	c.T.Helper()
	for i, v := range c.leaks() {
		if i < 10 {
			c.T.Error(v.Text)
		}
	}
}

// references is how many live references a node holds.
func (n *testNode) references() (live int) {
	n.must(func(_ context.Context, s *Store) error {
		page, _, err := s.blocks.Local.Index.ListReferences(nil, 10_000)
		live = len(page)
		return err
	})
	return live
}

// slowBody is a body whose sums are known only when it is told to go on: all blocks are stored by then, and
// nothing is committed.
type slowBody struct {
	io.Reader
	goOn *rt.Future[struct{}]
}

func (b slowBody) Sums() (BodyDigests, error) {
	_, err := b.goOn.Get(rt.Forever)
	return BodyDigests{ETag: "slow"}, err
}

func (slowBody) SSEC() *ssec.Key { return nil }

// startPut begins a PUT that commits only after goOn; wait returns how it ended.
func (n *testNode) startPut(k Key, data []byte) (goOn func(), wait func() error) {
	told := rt.NewFuture[struct{}](n.Env)
	done := false
	var result error
	n.Env.Go("slow put", func() {
		_, result = n.store.Put(n.Env.Background(), plainBucket, k, nil, int64(len(data)),
			slowBody{bytes.NewReader(data), told}, WriteOptions{})
		done = true
	})
	n.c.Run(time.Second)
	return func() { n.Env.Go("go on", func() { told.Set(struct{}{}, nil) }) }, func() error {
		if err := n.c.Sched.RunUntil(time.Minute, func() bool { return done }); err != nil {
			n.c.T.Fatal(err)
		}
		return result
	}
}

// TestReclaim: overwritten and deleted objects, aborted uploads and unused parts are fully reclaimed, and
// live objects stay intact.
func TestReclaim(t *testing.T) {
	c := reclaimCluster(t, 21)
	a, b := c.nodes[0], c.nodes[1]
	big := content(5, 40*16*kib) // more than its row lists
	a.must(func(ctx context.Context, s *Store) error {
		for i, k := range []Key{"replaced", "replaced", "deleted", "inline", "kept"} {
			if _, err := put(ctx, s, k, content(byte(i), 50*kib)); err != nil {
				return err
			}
		}
		_, err := put(ctx, s, "big", big)
		return err
	})
	b.must(func(ctx context.Context, s *Store) error {
		if err := deleteObject(ctx, s, "deleted"); err != nil {
			return err
		}
		_, err := put(ctx, s, "inline", []byte("small"))
		if err == nil {
			_, err = put(ctx, s, "big", big[:50*kib])
		}
		return err
	})
	part := content(7, PartSizeMin)
	a.must(func(ctx context.Context, s *Store) error {
		id, err := s.Uploads().CreateUpload(ctx, testBucket, "multi", nil, "", "", nil, UploadOptions{})
		if err != nil {
			return err
		}
		for _, n := range []int{1, 1, 2, 3} { // the first twice, the third not needed
			_, err := s.Uploads().PutPart(ctx, testBucket, "multi", id, n, int64(len(part)), newBody(part),
				PartOptions{})
			if err != nil {
				return err
			}
		}
		_, err = s.Uploads().CompleteUpload(ctx, plainBucket, "multi", id, CompleteOptions{
			Parts: []PartRef{{
				Number: 1,
				ETag:   "etag",
			}, {Number: 2, ETag: "etag"}},
			Size:    -1,
			Combine: combineNothing,
		})
		if err != nil {
			return err
		}
		gone, err := s.Uploads().CreateUpload(ctx, testBucket, "aborted", nil, "", "", nil, UploadOptions{})
		if err == nil {
			_, err = s.Uploads().PutPart(ctx, testBucket, "aborted", gone, 1, 100, newBody(part[:100]), PartOptions{})
		}
		if err == nil {
			err = s.Uploads().AbortUpload(ctx, testBucket, "aborted", gone)
		}
		if err != nil {
			return err
		}
		for range abortBatchMax + 1 { // left unfinished in a bucket that is deleted
			id, err := s.Uploads().CreateUpload(ctx, testBucket, "unfinished", nil, "", "", nil, UploadOptions{})
			if err == nil {
				_, err = s.Uploads().PutPart(ctx, testBucket, "unfinished", id, 1, 100, newBody(part[:100]),
					PartOptions{})
			}
			if err != nil {
				return err
			}
		}
		next, err := nodeOf(s).deleter.AbortUploads(ctx, testBucket, nil, nil)
		for next != nil && err == nil {
			next, err = nodeOf(s).deleter.AbortUploads(ctx, testBucket, nil, next)
		}
		return err
	})
	if len(c.leaks()) == 0 {
		t.Error("nothing to reclaim")
	}
	c.settle()
	c.clean()
	c.nodes[2].expectContent("replaced", content(1, 50*kib))
	c.nodes[2].expectContent("kept", content(4, 50*kib))
	c.nodes[2].expectContent("big", big[:50*kib])
	c.nodes[2].expectContent("multi", bytes.Repeat(part, 2))
	c.nodes[2].expectAbsent("deleted")
	if c.Sched.RareStateCounts()["a replaced version was reclaimed"] == 0 {
		t.Error("all was left to the look-ups")
	}
	b.must(func(ctx context.Context, s *Store) error { return deleteObject(ctx, s, "multi") })
	c.settle()
	c.clean()
	c.checkBuffersReleased()
}

func combineNothing(UploadInfo, []PartInfo) (BodyDigests, error) {
	return BodyDigests{ETag: "whole"}, nil
}

// TestCollectNow: with the production request time limit, a deleted object's space is freed within minutes
// only if collection is requested explicitly.
func TestCollectNow(t *testing.T) {
	c := newClusterOf(t, 49, 16*kib, flat(), table.GCForRequestMax(table.RequestMax))
	for _, n := range c.nodes {
		n.start()
	}
	a := c.nodes[0]
	a.must(func(ctx context.Context, s *Store) error {
		_, err := put(ctx, s, "k", content(1, 50*kib))
		return err
	})
	a.remove("k")
	c.Run(15 * time.Minute)
	if n := a.references(); n != 4 {
		t.Errorf("%d references after a quarter of an hour, want 4", n)
	}
	a.must(func(ctx context.Context, s *Store) error { return s.tables.ExpediteClusterGC(ctx) })
	c.Run(15 * time.Minute)
	for _, n := range c.nodes {
		if left := n.references(); left != 0 {
			t.Errorf("%d references at %s, a quarter of an hour after all garbage was to go", left, n.Name)
		}
	}
}

// TestUndecidedWriteKeepsGarbage checks that the garbage of a key is not collected while a conditional write of that
// key is pending, although that of another key is (invariant 10).
func TestUndecidedWriteKeepsGarbage(t *testing.T) {
	c := reclaimCluster(t, 1)
	a := c.nodes[0]
	for _, k := range []Key{"pending", "other"} {
		a.writes(k, string(content(1, 50*kib)))
		a.writes(k, "small")
	}
	c.Run(time.Second)

	// Only a's own replica accepts the proposal, and no replica can recover it.
	ends := []func(){c.inject(requestFault{from: a, to: "bc", method: paxosMethod})}
	for _, n := range c.nodes[1:] {
		ends = append(ends, c.inject(requestFault{from: n, to: "abc", method: paxosMethod}))
	}
	err := a.do(func(ctx context.Context, s *Store) error {
		_, err := putWith(ctx, s, plainBucket, "pending", []byte("x"),
			WriteOptions{Condition: Condition{ETag: tagOf([]byte("small"))}})
		return err
	})
	if err == nil {
		t.Fatal("the write was decided")
	}
	c.Run(8 * time.Minute)
	var keys []Key
	for sort := range a.rows().garbage {
		keys = append(keys, model.ObjectKeyOf([]byte(sort)))
	}
	if len(keys) != 1 || keys[0] != "pending" {
		t.Errorf("the keys %q have garbage, want only the one with the pending write", keys)
	}

	for _, end := range ends {
		end()
	}
	c.Run(8 * time.Minute)
	c.clean()
}
