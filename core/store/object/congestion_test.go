package object

import (
	"context"
	"fmt"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/core/store/object/reclaim"
	"granary/core/store/table/replica"
)

// testSeekTime makes a commit of 256 rows with their index entries exceed replica.WriteTimeout.
const testSeekTime = 25 * time.Millisecond

// setSeekTime changes the speed of all disks, and tells each node of the others' congestion, as pings would.
func (c *testCluster) setSeekTime(d time.Duration) {
	c.seekTime = d
	for _, n := range c.nodes {
		for _, peer := range c.nodes {
			n.tables.Throttle().SetPeerCongested(peer.Env.Self(), d > 0 && peer != n)
		}
	}
}

// writeDuring makes the disks slow, and uploads objects for as long as work runs. No upload may fail.
func (n *testNode) writeDuring(work func()) {
	n.c.setSeekTime(testSeekTime)
	done, uploads := false, 0
	n.Group.Go("client", func(ctx context.Context) error {
		for ; !done; uploads++ {
			if _, err := put(ctx, n.store, Key(fmt.Sprint("new", uploads)), []byte("text")); err != nil {
				n.c.T.Errorf("upload %d: %v", uploads, err)
				break
			}
		}
		return nil
	})
	work()
	if uploads < 3 {
		n.c.T.Errorf("only %d uploads had their turn", uploads)
	}
	done = true
	n.c.Run(replica.WriteTimeout)
	n.c.setSeekTime(0)
}

func TestBatchDeletionOnCongestedDisks(t *testing.T) {
	n := newTestCluster(t, 1, 0).nodes[0]
	removals := make([]RemoveRequest, 300)
	n.must(func(ctx context.Context, s *Store) error {
		return rt.Each(ctx, n.Env, "put", len(removals), len(removals), func(ctx context.Context, i int) error {
			removals[i].Key = Key(fmt.Sprint(i))
			_, err := put(ctx, s, removals[i].Key, []byte("text"))
			return err
		})
	})
	n.writeDuring(func() { n.removeAll(removals) })
	n.must(func(ctx context.Context, s *Store) error {
		for _, r := range removals {
			if _, err := s.Head(ctx, testBucket, r.Key, ""); err == nil {
				t.Errorf("object %s still exists", r.Key)
			}
		}
		return nil
	})
}

func TestReleaseOnCongestedDisks(t *testing.T) {
	const owners = 300
	c := newClusterOf(t, 1, 0, flat(), quick())
	c.plantOwners(owners, 1, true)
	c.purge()
	n := c.releaser()
	n.writeDuring(func() {
		n.reclaimer.Releases.Start(n.Group)
		c.await("the release", 5*time.Minute, func() bool {
			return n.Jobs.Find(reclaim.RefReleaseJob).State().Done == owners
		})
	})
	if left := n.references(); left > 0 {
		t.Errorf("%d references remain", left)
	}
}

func TestExpirationOnCongestedDisks(t *testing.T) {
	const objects = 100
	c := newTestCluster(t, 1, 0)
	c.setVersioning(bucket.Versioned)
	n := c.nodes[0]
	for i := range objects {
		n.writes(Key(fmt.Sprint(i)), "text")
	}
	c.setSeekTime(testSeekTime)
	if page := n.expirePage(lifecycle.Rule{Days: 1}, nil); page.Objects != objects {
		t.Errorf("%d of %d objects have expired", page.Objects, objects)
	}
}
