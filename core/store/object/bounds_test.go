package object

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"testing"
	"time"

	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/sim/testcluster"
)

// TestBlocksInFlightAreBounded checks that an upload stops sending blocks while none reaches a quorum (invariant 9).
func TestBlocksInFlightAreBounded(t *testing.T) {
	c := newTestCluster(t, 1, 4*kib)
	c.open()
	for _, n := range c.nodes[1:] {
		n.disk.Timing.Sync = func(*rand.Rand) time.Duration { return time.Minute }
	}
	a, data := c.nodes[0], make([]byte, 4*inFlightMax*4*kib)
	rand.NewChaCha8([32]byte{}).Read(data)
	before := len(a.disk.Files())
	a.Env.Go("put", func() { _, _ = put(a.Env.Background(), a.store, "k", data) })
	c.Run(2 * time.Second)
	if n := len(a.disk.Files()) - before; n != inFlightMax {
		t.Errorf("%d blocks are in flight, want %d", n, inFlightMax)
	}
}

// TestSingleReplicaLeavesBuffers checks that an upload to one slow disk uses its wider window, and that another
// upload still gets a buffer (invariant 9).
func TestSingleReplicaLeavesBuffers(t *testing.T) {
	c := newClusterOf(t, 1, 4*kib, testcluster.FlatTopology(1, roundTrip), table.GCConfig{})
	a, data := c.nodes[0], make([]byte, 4*singleReplicaInFlightMax*4*kib)
	a.disk.Timing.Sync = func(*rand.Rand) time.Duration { return time.Minute }
	rand.NewChaCha8([32]byte{}).Read(data)
	var used [2]int64
	for i := range used {
		a.Env.Go("put", func() { _, _ = put(a.Env.Background(), a.store, "k", data[i:]) })
		c.Run(time.Second)
		used[i] = a.blocks.BuffersUsed()
	}

	// The first upload has also read the block that waits for its window.
	if used[0] != singleReplicaInFlightMax+1 || used[1] <= used[0] {
		t.Errorf("one upload uses %d buffers, and two use %d", used[0], used[1])
	}
}

// TestCachedSegmentsAreBounded checks that a read keeps only the latest segments of a block list (invariant 9).
func TestCachedSegmentsAreBounded(t *testing.T) {
	newTestCluster(t, 1, 0).nodes[0].must(func(_ context.Context, s *Store) error {
		o := &Object{s: s}
		for range 2 * cachedSegmentsMax {
			o.cacheSegment(model.SegmentID{}, nil)
		}
		if len(o.segments) != cachedSegmentsMax {
			t.Errorf("%d segments are cached, want %d", len(o.segments), cachedSegmentsMax)
		}
		return nil
	})
}

// TestReadErrorIsSticky checks that a reader which has failed does not go on with a later block (invariant 8).
func TestReadErrorIsSticky(t *testing.T) {
	c := newTestCluster(t, 1, 4*kib)
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		if err := putSecret(ctx, s, "k", content(1, 200*kib), aliceKey); err != nil {
			return err
		}
		o, err := s.Get(ctx, testBucket, "k", GetOptions{SSEC: aliceKey})
		if err != nil {
			return err
		}
		defer o.Close()

		// The second block is replaced by the third, so it cannot be decrypted, although the later ones can.
		list, _ := o.segments[0].hashes.Get(ctx)
		id, list := o.segments[0].id, bytes.Clone(list)
		copy(list[model.HashLen:], list[2*model.HashLen:3*model.HashLen])
		o.segments = nil
		o.cacheSegment(id, list)
		r, err := o.Open(ctx, 0, o.Info().Size)
		if err != nil {
			return err
		}
		defer r.Close()

		_, first := io.Copy(io.Discard, r)
		for range 5 {
			if n, err := io.Copy(io.Discard, r); first == nil || err != first || n > 0 {
				t.Errorf("after the error %v, the reader returned %d bytes and %v", first, n, err)
			}
		}
		return nil
	})
	c.checkBuffersReleased()
}
