package object

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/layout"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/object/reclaim"
	"granary/core/store/table/replica"
)

// releaser returns the node that releases the references of the test bucket.
func (c *testCluster) releaser() *testNode {
	return c.nodes[int(layout.PrefixOf(model.PartitionKeyOf(testBucket)))%len(c.nodes)]
}

// plantOwners gives every node the references and block lists of owners with one block each, in a number of
// buckets starting with testBucket. With garbage, the owners have just been overwritten.
func (c *testCluster) plantOwners(count, buckets int, garbage bool) {
	var refs []block.Ref
	var rows []replica.Row
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		for i := range count {
			ref := block.Ref{
				Owner:  model.NewID(s.env),
				Bucket: bucket.BucketID{testBucket[0], byte(i % buckets)},
				Key:    "k",
			}
			row, err := s.blocks.Local.Index.NewRefRow(ctx, ref)
			if refs, rows = append(refs, ref), append(rows, row); err != nil {
				return err
			}
		}
		return nil
	})
	for _, n := range c.nodes {
		n.update(func(open func([]byte) *replica.Tx) (err error) {
			for i := 0; i < len(refs) && err == nil; i++ {
				owner, tx := refs[i].Owner, open(model.PartitionKeyOf(refs[i].Bucket))
				h, key := block.HashOf(owner[:]), []byte("k")
				err = errors.Join(open(h[:]).ApplyRows(rows[i:i+1]),
					n.store.rows.Contents.Merge(tx, model.ContentSortKey(key, owner, 0),
						model.ContentRow{Hashes: h[:]}))
				if garbage {
					err = errors.Join(err, n.store.rows.MarkUnreferenced(tx, key, owner, tx.Now()))
				}
			}
			return err
		})
	}
}

func (n *testNode) update(f func(open func([]byte) *replica.Tx) error) {
	n.c.T.Helper()
	n.must(func(ctx context.Context, _ *Store) error { return n.tables.Store.UpdateLocal(ctx, f) })
}

// purge moves the purge mark of the test bucket to the present on all nodes, and collects the garbage.
func (c *testCluster) purge() {
	c.Run(time.Second)
	for _, n := range c.nodes {
		now := n.now()
		for range 3 { // attempts, then their upload and their garbage
			n.must(func(ctx context.Context, _ *Store) error {
				return n.tables.Store.AdoptPurgeMark(ctx, model.HashPrefixOf(testBucket), now)
			})
		}
	}
}

// await runs the cluster until done returns true, and fails if that takes longer than limit.
func (c *testCluster) await(what string, limit time.Duration, done func() bool) {
	c.T.Helper()
	if err := c.Sched.RunUntil(limit, done); err != nil {
		c.T.Fatalf("%s takes more than %v: %v", what, limit, err)
	}
}

// The release of many owners is limited by the job's speed and not by round trips, and the tombstones of their
// references are purged in a few transactions.
func TestReleaseRate(t *testing.T) {
	const owners = 1200
	c := newClusterOf(t, 1, 0, flat(), quick())
	c.plantOwners(owners, 1, true)
	c.purge()
	n := c.releaser()
	n.startJobs()
	began, throttled := n.Env.Now(), time.Duration(owners*reclaim.ReleaseRefBytes)*time.Second/reclaim.ReleaseSpeed
	c.await("the release", throttled+3*roundTrip, func() bool {
		return n.Jobs.Find(reclaim.RefReleaseJob).State().Done == owners
	})
	if took := n.Env.Now() - began; took < throttled {
		t.Errorf("the release took %v, but the speed limit requires %v", took, throttled)
	}
	c.Run(time.Second)
	c.clean()

	c.cost = storeCost{}
	for _, n := range c.nodes {
		n.tables.Start()
	}
	c.Run(5 * time.Minute)
	n.must(func(context.Context, *Store) error {
		left, _, err := n.tables.Store.SummarizeTombstones(0)
		if len(left) > 0 || c.cost.updates > owners/4 {
			t.Errorf("%d prefixes have tombstones after %d transactions", len(left), c.cost.updates)
		}
		return err
	})
}

// releaseInterrupted: the releasing node has no quorum, and then restarts. The references are released long before
// an orphan scan.
func releaseInterrupted(c *testCluster) error {
	c.plantOwners(3, 1, true)
	c.purge()
	n := c.releaser()
	c.isolate(n)
	n.startJobs()
	c.Run(20 * time.Second)
	n.crash()
	n.boot()
	c.heal()
	n.startJobs()
	c.Run(20 * time.Second)
	if leaks := c.leaks(); len(leaks) > 0 {
		return errors.New(leaks[0].Text)
	}
	return nil
}

// orphanScanWithoutReplica: only one replica has the block lists of some owners, and it is offline during a scan.
func orphanScanWithoutReplica(c *testCluster) error {
	const owners = 3
	c.plantOwners(owners, 1, false)
	for _, n := range c.nodes[:2] {
		n.update(func(open func([]byte) *replica.Tx) error {
			tx := open(model.PartitionKeyOf(testBucket))
			for _, sort := range n.store.rows.Contents.SortKeys(&tx.Reader, nil, nil) {
				n.store.rows.Contents.Drop(tx, sort)
			}
			return nil
		})
	}
	c.purge()
	c.nodes[2].crash()
	c.nodes[0].startJobs()
	c.Run(10 * time.Minute)
	if left := c.nodes[0].references(); left != owners {
		return fmt.Errorf("%d of %d references remain", left, owners)
	}
	return nil
}

// The orphan scan asks about many buckets at once, without writing at their replicas. Its schedule and its position
// survive restarts.
func TestOrphanScanResumes(t *testing.T) {
	const (
		owners  = 600
		buckets = 40
		page    = 200
	)
	gc := quick()
	gc.ReadMax = 3 * time.Minute // a pass is due after three to nine minutes
	c := newClusterOf(t, 1, 0, flat(), gc)
	c.orphanPageRefs = page
	c.plantOwners(owners, buckets, false)
	n := c.nodes[0]
	restart := func() {
		n.crash()
		n.boot()
		n.startJobs()
	}
	checked := func() int64 { return n.Jobs.Find(reclaim.RefGCJob).State().Done }
	for restarts := 0; checked() == 0; restarts++ {
		if restarts == 7 {
			t.Fatal("a node that restarts every two minutes never scans")
		}
		restart()
		began := n.Env.Now()
		c.await("waiting", time.Hour, func() bool { return checked() > 0 || n.Env.Now()-began > 2*time.Minute })
	}
	c.Run(roundTrip / 2) // the first page is saved

	restart()
	c.Run(reclaim.OrphanStartDelay - time.Millisecond)
	c.cost = storeCost{}
	c.await("the rest of the pass", 8*roundTrip, func() bool { return n.reclaimer.Orphans.Passes() == 1 })
	if state := n.Jobs.Find(reclaim.RefGCJob).State(); state.Done != owners-page || state.Bytes == 0 ||
		c.cost.updates > 5 {
		t.Errorf("after the restart: %+v, with %d transactions", state, c.cost.updates)
	}
}

// A page without a quorum makes the job back off only at the end of the pass.
func TestReleaseContinuesAfterFailure(t *testing.T) {
	c := newClusterOf(t, 1, 0, flat(), quick())
	n := c.releaser()
	var hashes []byte
	for i := range reclaim.ReleasePageRefs + 1 {
		hashes = fmt.Appendf(hashes, "%0*d", model.HashLen, i)
	}
	n.update(func(open func([]byte) *replica.Tx) error {
		return n.store.rows.OnFreed(open(model.PartitionKeyOf(testBucket)), block.Owner{1}, hashes)
	})
	c.isolate(n)
	step := func(ctx context.Context, s *Store) error {
		_, err := n.reclaimer.Releases.ReleaseNextPage(ctx)
		return err
	}
	if first, last := n.do(step), n.do(step); first != nil || last == nil {
		t.Errorf("the first page returned %v, and the last %v", first, last)
	}
}
