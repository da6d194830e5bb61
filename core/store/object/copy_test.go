package object

import (
	"bytes"
	"context"
	"io"
	"testing"
	"time"

	"granary/sim/sched"
)

// moveByPartCopy copies the object "source" to "target" as the only part of an upload, and deletes it. afterRead runs
// on the coordinator, after the copy has read all of the source and before it has stored anything.
func (c *testCluster) moveByPartCopy(afterRead func(context.Context, *Store)) {
	c.T.Helper()
	u, done := c.upload("target"), false
	coordinator := c.nodes[0]
	coordinator.Env.Go("move", func() {
		defer func() { done = true }()
		ctx, s := coordinator.Env.Background(), coordinator.store
		part, err := s.Uploads().CopyPart(ctx, testBucket, u.k, u.id, 1, CopySource{
			Bucket: testBucket,
			Key:    "source",
			Check:  func(Info) error { return nil },
			Body: func(r io.Reader) Body {
				data, _ := io.ReadAll(r) // an error makes the body too short, which fails the copy
				afterRead(ctx, s)
				return &hashingBody{Reader: bytes.NewReader(data)}
			},
		}, PartOptions{})
		if err == nil {
			_, err = u.complete(ctx, s, PartRef{Number: 1, ETag: part.ETag})
		}
		if err == nil {
			err = deleteObject(ctx, s, "source")
		}
		if err != nil {
			c.T.Error(err)
		}
	})
	if err := c.Sched.RunUntil(time.Hour, func() bool { return done }); err != nil {
		c.T.Fatal(err)
	}
}

// newClusterWithSource returns a cluster that frees unused blocks, and the content of its object "source".
func newClusterWithSource(t *testing.T, mutant string) (*testCluster, []byte) {
	c, data := reclaimCluster(t, 1, mutant), content(1, 3*16*kib+100)
	for _, n := range c.nodes {
		n.repair.Start()
	}
	c.nodes[1].must(func(ctx context.Context, s *Store) error { _, err := put(ctx, s, "source", data); return err })
	c.Run(time.Second)
	return c, data
}

// The blocks that a part shares with its source stay until both have been deleted, and no longer.
func TestPartCopyOutlivesItsSource(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("object: a part copy adds no references") {
		c, data := newClusterWithSource(t, mutant)
		c.moveByPartCopy(func(context.Context, *Store) {})
		shared := c.Sched.Counter("block_deduplicated_bytes_total")
		c.settle()
		if err := c.nodes[2].reads("target", data); (err == nil) != (mutant == "") {
			t.Errorf("mutant %q: reading the copy: %v", mutant, err)
		}
		if mutant != "" {
			continue
		}
		if int(shared) != len(data) {
			t.Errorf("%v bytes were shared, want %d", shared, len(data))
		}

		c.nodes[0].must(func(ctx context.Context, s *Store) error { return deleteObject(ctx, s, "target") })
		c.settle()
		c.clean()
		for _, n := range c.nodes {
			if files := n.disk.Files(); len(files) > 0 {
				t.Errorf("%s keeps %d blocks after both objects were deleted", n.Name, len(files))
			}
		}
		c.checkBuffersReleased()
	}
}

// A copy sends the blocks that it has read if every replica has removed them in the meantime.
func TestPartCopyOfCollectedSource(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("block: a refused duplicate is not sent") {
		c, data := newClusterWithSource(t, mutant)
		c.moveByPartCopy(func(ctx context.Context, s *Store) {
			if err := deleteObject(ctx, s, "source"); err != nil {
				t.Error(err)
			}
			_ = s.env.Sleep(ctx, 20*time.Minute)
			for _, n := range c.nodes {
				if files := n.disk.Files(); len(files) > 0 {
					t.Errorf("%s still has %d blocks of the deleted source", n.Name, len(files))
				}
			}
		})
		if err := c.nodes[2].reads("target", data); (err == nil) != (mutant == "") {
			t.Errorf("mutant %q: reading the copy: %v", mutant, err)
		}
		if mutant == "" && c.Sched.RareStateCounts()["a duplicate block was sent again"] == 0 {
			t.Error("the copy did not try to refer to the blocks of its source")
		}
	}
}
