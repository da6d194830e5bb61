package object

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/store/block"
	"granary/core/store/table"
	"granary/sim/sched"
)

// newSlowDiskCluster is a cluster in which a sync of the disks of all but the first node takes so long.
func newSlowDiskCluster(t *testing.T, sync time.Duration, mutants ...string) *testCluster {
	t.Helper()
	c := newClusterOf(t, 1, 0, flat(), table.GCConfig{}, mutants...)
	c.open()
	for _, n := range c.nodes[1:] {
		n.disk.Timing.Sync = func(*rand.Rand) time.Duration { return sync }
	}
	return c
}

// putAt stores a block's worth of data at the first node and returns how long it took.
func (c *testCluster) putAt(k Key, data []byte) (took time.Duration, err error) {
	a := c.nodes[0]
	err = a.do(func(ctx context.Context, s *Store) error {
		start := a.Env.Now()
		_, err := put(ctx, s, k, data)
		took = a.Env.Now() - start
		return err
	})
	return took, err
}

// TestSpeculativeCommitWaitsForBlock: A has stored the block, while B and C have received it but not yet
// synced it when the row arrives. A acknowledges and is then lost. Every replica with the row must also have
// the block.
func TestSpeculativeCommitWaitsForBlock(t *testing.T) {
	const sync = 300 * time.Millisecond
	data := content(3, 1<<20)
	c := newSlowDiskCluster(t, sync)
	took, err := c.putAt("k", data)
	if err != nil {
		t.Fatal(err)
	}
	if took < roundTrip+sync || took > roundTrip+2*sync+50*time.Millisecond {
		t.Errorf("put took %v, want a round trip and the syncs of a file and its folder", took)
	}
	c.isolate(c.nodes[0])
	if err := c.nodes[1].reads("k", data); err != nil {
		t.Error(err)
	}
	if c.Sched.RareStateCounts()["a row was there before its coordinator knew that it may be"] == 0 {
		t.Error("the row did not go ahead")
	}
}

// If blocks take longer than a speculative commit may wait, every replica refuses the commit, and it is sent
// again once all blocks are durable.
func TestSpeculativeCommitRetriedAfterRefusal(t *testing.T) {
	c := newSlowDiskCluster(t, 3*time.Second)
	data := content(4, 1<<20)
	took, err := c.putAt("k", data)
	if err != nil || took < 3*time.Second+2*roundTrip {
		t.Fatalf("%v, %v", took, err)
	}
	if c.Sched.RareStateCounts()["a batch sent ahead was refused everywhere"] == 0 {
		t.Error("the disks are not slow enough")
	}
	c.nodes[2].expectContent("k", data)
	c.checkBuffersReleased()
}

// One replica fails during a speculative commit, and the block takes longer than the write timeout to reach
// another. The write still succeeds, as soon as the block arrives.
func TestSpeculativeCommitWithSlowBlock(t *testing.T) {
	c := newSlowDiskCluster(t, 8*time.Second) // twice: a file and its folder
	c.Sched.After(30*time.Millisecond, func() {
		if err := c.Model.Isolate("c"); err != nil {
			t.Error(err)
		}
	})
	data := content(4, 1<<20)
	took, err := c.putAt("k", data)
	if err != nil || took < 16*time.Second {
		t.Fatalf("%v, %v", took, err)
	}
	if c.Sched.RareStateCounts()["a batch sent ahead ran out of time"] == 0 {
		t.Error("the row did not run out of time")
	}
	c.nodes[1].expectContent("k", data)
}

// timedBody comes in parts, each at its time after the first read; the end is a part too.
type timedBody struct {
	etagBody
	n     *testNode
	parts [][]byte
	at    []time.Duration
	begun time.Duration
}

func (b *timedBody) Read(p []byte) (int, error) {
	if b.begun == 0 {
		b.begun = b.n.Env.Now()
	}
	if len(b.at) > 0 {
		if err := b.n.Env.Sleep(b.n.Env.Background(), b.begun+b.at[0]-b.n.Env.Now()); err != nil {
			return 0, err
		}
		b.at = b.at[1:]
	}
	if len(b.parts) == 0 {
		return 0, io.EOF
	}
	n := copy(p, b.parts[0])
	b.parts = b.parts[1:]
	return n, nil
}

// If one block has already failed while the last block is one copy short, the last block must not trigger the
// commit.
func TestNoSpeculativeCommitAfterBlockFailure(t *testing.T) {
	story := func(mutant string) error {
		c := newSlowDiskCluster(t, 300*time.Millisecond, mutant)
		full := func(is bool) {
			for _, n := range c.nodes[1:] {
				n.disk.Capacity = 0
				if is {
					n.disk.Capacity = n.disk.UsedBytes()
				}
			}
		}
		c.Sched.After(0, func() { full(true) })
		c.Sched.After(80*time.Millisecond, func() { full(false) })
		a := c.nodes[0]
		err := a.do(func(ctx context.Context, s *Store) error {
			body := &timedBody{
				n:     a,
				parts: [][]byte{content(7, 1<<20), content(8, 1<<20)},
				at:    []time.Duration{0, 90 * time.Millisecond, 250 * time.Millisecond},
			}
			_, err := s.Put(ctx, plainBucket, "k", nil, 2<<20, body, WriteOptions{})
			return err
		})
		c.Run(5 * time.Second)
		if err != nil {
			if errors.Is(err, quorum.ErrUnknown) {
				t.Errorf("%v, want a failure that is certain", err)
			}
			for _, n := range c.nodes {
				n.expectAbsent("k")
			}
		}
		return err
	}
	for _, mutant := range sched.MutantsToTest("speculative: failed blocks are ignored") {
		if err := story(mutant); errors.Is(err, block.ErrDiskFull) != (mutant == "") {
			t.Errorf("mutant %q: put of a block without room: %v", mutant, err)
		}
	}
}

// If a block cannot become durable, no replica stores the row and the client receives a definite failure.
func TestFailedBlockIsDefiniteFailure(t *testing.T) {
	c := newTestCluster(t, 1, 0)
	c.open()
	for _, n := range c.nodes[1:] {
		n.disk.Capacity = n.disk.UsedBytes()
	}
	_, err := c.putAt("k", content(5, 1<<20))
	if err == nil || errors.Is(err, quorum.ErrUnknown) {
		t.Errorf("put without room: %v, want a failure that is certain", err)
	}
	for _, n := range c.nodes {
		n.expectAbsent("k")
	}
	c.checkBuffersReleased()
	for _, n := range c.nodes[1:] {
		n.disk.Capacity = 0
	}
	data := content(6, 1<<20)
	if _, err := c.putAt("k", data); err != nil {
		t.Errorf("with room again: %v", err)
	}
	c.nodes[1].expectContent("k", data)
}
