package block_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/sim/sched"
	"granary/sim/testtier"
)

// These mirror unexported limits.
const (
	pendingMax    = 64
	bucketScanMax = 256
	digestRowsMax = 1024
)

// addReferences gives a block count coded references on this node. Their owners sort before that of refOf(1).
func (tn *testNode) addReferences(h block.Hash, count int) {
	tn.must(func(ctx context.Context, s *testStore) error {
		return rt.Each(ctx, tn.Env, "add reference", 64, count, func(ctx context.Context, i int) error {
			ref := block.Ref{Owner: block.Owner{0, 1, byte(i >> 8), byte(i)}, Bucket: [16]byte{8}, Coded: true}
			return s.putLocal(ctx, h, nil, ref, tn.c.View.Plan())
		})
	})
}

func TestTooManyPendingBlocksAreRefused(t *testing.T) {
	c, blocks := newTestCluster(t, 1, sched.Options{Seed: 1}), some(pendingMax+1, 10)
	preload(blocks, c.nodes...)
	for count, want := range []error{nil, rpc.ErrMalformed} {
		if _, err := c.nodes[0].met(c.View.Plan(), blocks[:pendingMax+count]...); !errors.Is(err, want) {
			t.Errorf("%d blocks: got %v, want %v", pendingMax+count, err, want)
		}
	}
}

// A block is uploaded again if the search for a reference from the same bucket is cut short.
func TestSearchForDuplicateIsBounded(t *testing.T) {
	n := newTestCluster(t, 1, sched.Options{Seed: 1}).nodes[0]
	for i, h := range preload(some(2, 10), n) {
		others := bucketScanMax - 1 + i
		n.addReferences(h, others)
		n.must(func(_ context.Context, s *testStore) error {
			found, err := s.Local.Index.HoldsForBucket(h, refOf(1).Bucket)
			if found != (others < bucketScanMax) {
				t.Errorf("after %d references of another bucket: found is %v", others, found)
			}
			return err
		})
	}
}

// An absent block counts as missing if it has too many owners to check, even if the first ones are all unused.
func TestBlockWithUncheckedOwnersIsMissing(t *testing.T) {
	for want, owners := range []int{local.LiveRefsMax - 1, local.LiveRefsMax + 1} {
		c := newTestCluster(t, 1, sched.Options{Seed: 1})
		c.checkOwners = func(_ context.Context, refs []local.Ref) []bool {
			return slices.Repeat([]bool{true}, len(refs))
		}
		n := c.nodes[0]
		n.crash()
		n.boot()
		c.Run(time.Second)
		n.addReferences(block.Hash{1}, owners)
		c.Run(5 * time.Minute)
		n.must(func(_ context.Context, s *testStore) error {
			missing, err := s.Local.Index.Repairs.CountMissing(0, 0xffff)
			if missing != int64(want) {
				t.Errorf("%d owners: %d blocks are missing, want %d", owners, missing, want)
			}
			return err
		})
	}
}

// A trim reads only so many references, and a later one might need full copies.
func TestBlockWithManyReferencesKeepsItsCopies(t *testing.T) {
	testtier.SkipSlow(t)
	for extra, want := range []string{allFragments, "copy copy copy"} {
		runCodedStory(t, 3, func(c *codedCluster) {
			c.placeCopies(refOf(1), 0, 1, 2)
			for _, n := range c.nodes {
				n.addReferences(c.hash, digestRowsMax-1+extra)
			}
			c.check(c.markCoded(1) == nil, "the last reference was not marked")
			c.wantSettled(want)
		})
	}
}
