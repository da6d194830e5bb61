package block_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/rt"
)

// putInterrupted writes a block over a slow uplink, and calls interrupt while the block is being sent. It returns
// the time from then until the write ended.
func putInterrupted(c *testCluster, data []byte, interrupt func()) (time.Duration, error) {
	c.T.Helper()
	a := c.nodes[0]
	done := rt.NewFuture[struct{}](a.Env)
	a.Group.Go("put", func(ctx context.Context) error {
		done.Set(struct{}{}, put(ctx, a.store, data, 1))
		return nil
	})
	if c.Run(500 * time.Millisecond); done.Done() {
		c.T.Fatal("the write ended before it was interrupted")
	}
	interrupt()
	start := c.Sched.Now()
	err := a.do(func(ctx context.Context, _ *testStore) error { _, err := done.Get(ctx); return err })
	return c.Sched.Now() - start, err
}

// A write survives the reset of all its connections.
func TestWriteSurvivesConnectionReset(t *testing.T) {
	c := newHomeCluster(t, "", 5_000_000, 5_000_000, 5_000_000)
	data := some(1, 1_000_000)[0]
	_, err := putInterrupted(c, data, func() {
		for _, h := range c.nodes[1:] {
			h.Do(func(context.Context) { h.Endpoint.Disconnect(c.nodes[0].ID) })
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	c.Run(10 * time.Second)
	c.wantAll(data)
}

// A write to replicas that have lost power fails once their connections are silent, without waiting for a dial.
func TestWriteToDeadReplicasIsNotResent(t *testing.T) {
	c := newHomeCluster(t, "", 5_000_000, 5_000_000, 5_000_000)
	took, err := putInterrupted(c, some(1, 1_000_000)[0], func() {
		c.nodes[1].crash()
		c.nodes[2].crash()
	})
	t.Log(took, err)
	if !errors.Is(err, quorum.ErrUnavailable) || took > 6*time.Second {
		t.Errorf("the write ended after %v with %v", took, err)
	}
}
