package block_test

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"granary/core/store/block"
	"granary/core/store/block/transfer"
	"granary/sim/sched"
)

// A read that has taken the last buffer returns as soon as its slow replica answers, because it does not wait for a
// buffer to hedge with (invariant 12).
func TestHedgeDoesNotWaitForBuffer(t *testing.T) {
	const buffers, seek = 64, 2 * time.Second
	blocks := some(1, 5000)
	c := clusterWithBlocks(t, sched.Options{Seed: 1}, blocks)
	a := c.nodes[0]
	a.must(func(ctx context.Context, s *testStore) error {
		for i := range buffers {
			if i == buffers-1 {
				a.disk.Timing.Seek = func(*rand.Rand) time.Duration { return seek }
			}
			start := a.Env.Now()
			buf, err := s.Fetcher.Read(ctx, block.HashOf(blocks[0]), 5000, transfer.ReadOptions{})
			if err != nil {
				return err
			}
			defer buf.Release()
			if took := a.Env.Now() - start; i == buffers-1 && (took < seek || took > 2*seek) {
				t.Errorf("the last read took %v, want the %v of its only fetch", took, seek)
			}
		}
		return nil
	})
}
