package object

import (
	"bytes"
	"context"
	"testing"
	"time"

	"granary/core/store/table"
)

// newWarmCluster is a cluster whose lanes are open: a first block measured the round trips, a second one asked for
// lanes.
func newWarmCluster(t *testing.T, seed uint64) *testCluster {
	t.Helper()
	c := newTestCluster(t, seed, 0)
	c.open()
	return c
}

// open stores three blocks: one opens the connections, one the parallel connections, and one measures the link.
func (c *testCluster) open() {
	for i := range byte(3) {
		c.nodes[0].must(func(ctx context.Context, s *Store) error {
			_, err := put(ctx, s, "first", content(200+i, 1<<20))
			return err
		})
		c.Run(10 * time.Second)
	}
}

// Blocks are sent to distant nodes in pieces and are read back intact.
func TestRemoteBlocksAreStriped(t *testing.T) {
	for seed := range uint64(4) {
		c := newWarmCluster(t, seed)
		data := content(9, 2<<20+11)
		before := c.Sched.Counter("block_stripes_total")
		c.nodes[0].must(func(ctx context.Context, s *Store) error {
			_, err := put(ctx, s, "key", data)
			return err
		})
		if sent := c.Sched.Counter("block_stripes_total") - before; sent < 2*79*2 {
			t.Errorf("seed %d: %v pieces were sent to two nodes, want 79 for each of 2 blocks or more", seed, sent)
		}
		c.checkBuffersReleased()
		c.nodes[0].crash()
		for _, n := range c.nodes[1:] {
			n.expectContent("key", data)
		}
	}
}

// On a long link without a limit, the blocks that exceed the send window wait for it and are striped too. All arrive.
func TestBlocksBeyondSendWindowAreStriped(t *testing.T) {
	for seed := range uint64(4) {
		c := newWarmCluster(t, seed)
		data := content(9, 24<<20)
		before := c.Sched.Counter("block_stripes_total")
		c.nodes[0].must(func(ctx context.Context, s *Store) error {
			_, err := put(ctx, s, "key", data)
			return err
		})
		if sent := c.Sched.Counter("block_stripes_total") - before; sent <= 2*79*20 || sent > 2*79*24 {
			t.Errorf("seed %d: %v pieces were sent to two nodes, want 79 for each of 21 to 24 blocks", seed, sent)
		}
		c.checkBuffersReleased()
		c.nodes[0].crash()
		for _, n := range c.nodes[1:] {
			n.expectContent("key", data)
		}
	}
}

// A link that fails while pieces are in flight leaks no memory and does not fail the write, which the other
// node completes. The link is used again after it recovers.
func TestLinkFailureDuringStripedWrite(t *testing.T) {
	for seed := range uint64(4) {
		c := newWarmCluster(t, seed)
		data := content(8, 1<<20)
		c.Sched.After(30*time.Millisecond, func() {
			if err := c.Model.Cut("a", "b"); err != nil {
				t.Error(err)
			}
		})
		c.nodes[0].must(func(ctx context.Context, s *Store) error {
			_, err := put(ctx, s, "key", data)
			return err
		})
		c.Run(2 * time.Minute)
		c.Model.ClearFaults()
		c.Run(time.Minute)
		c.checkBuffersReleased()
		c.nodes[2].expectContent("key", data)
		for i := range byte(2) {
			c.nodes[0].must(func(ctx context.Context, s *Store) error {
				_, err := put(ctx, s, "later", content(4+i, 1<<20))
				return err
			})
			c.Run(10 * time.Second)
		}
		c.nodes[1].must(func(ctx context.Context, s *Store) error {
			if got, err := get(ctx, s, "later"); err != nil || !bytes.Equal(got, content(5, 1<<20)) {
				t.Errorf("seed %d: %d bytes after the line was healed, %v", seed, len(got), err)
			}
			return nil
		})
		c.checkBuffersReleased()
	}
}

// When both copies share one slow uplink, the copy that completes the quorum is sent first. The write waits
// for one transfer instead of two, and the third replica still receives the block.
func TestQuorumCopyIsSentFirst(t *testing.T) {
	topo := flat()
	topo.Zones[0].Up = 100e6 // 86 ms for a block and its headers
	c := newClusterOf(t, 1, 0, topo, table.GCConfig{})
	c.open()
	var took time.Duration
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		start := c.nodes[0].Env.Now()
		_, err := put(ctx, s, "key", content(9, 1<<20))
		took = c.nodes[0].Env.Now() - start
		return err
	})
	if passage := took - roundTrip; passage < 80*time.Millisecond || passage > 120*time.Millisecond {
		t.Errorf("%v over a round trip, want the 86 ms of one block", passage)
	}
	c.checkBuffersReleased()
	for _, n := range c.nodes {
		if blocks := n.disk.Files(); len(blocks) != 4 {
			t.Errorf("%s has %d blocks, want 4", n.Name, len(blocks))
		}
	}
}
