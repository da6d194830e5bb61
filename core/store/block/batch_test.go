package block_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/sim/sched"
	"granary/sim/testcluster"
	"granary/sim/testtier"
)

// A burst fills the window to a nearby node with single blocks. Its last four blocks have to wait, and form one batch.
const (
	firstBatched = 8
	burstBlocks  = firstBatched + 4
	// victim is the block of the batch that a test disturbs.
	victim = firstBatched + 1
	// burstCommitTime is so long that the whole burst has arrived before the replica acknowledges its first block.
	burstCommitTime = 100 * time.Millisecond
)

// burst is a series of blocks that a coordinator stores concurrently. The third node is down, so each block succeeds
// only if the replica confirms it.
type burst struct {
	*testCluster
	coordinator *testNode
	replica     *testNode
	blocks      [][]byte
	hashes      []block.Hash
	cancels     []context.CancelFunc
	errs        []error
	finished    int
	tasks       *rt.Group
}

func newBurst(t *testing.T, mutant string) *burst {
	nearby := testcluster.FlatTopology(3, time.Millisecond)
	c := newClusterOn(t, nearby, sched.Options{Seed: 1, Mutants: []string{mutant}})
	c.nodes[2].crash()
	b := &burst{testCluster: c, coordinator: c.nodes[0], replica: c.nodes[1], blocks: some(burstBlocks, block.SizeMax)}
	for _, data := range b.blocks {
		b.hashes = append(b.hashes, block.HashOf(data))
	}
	if err := b.coordinator.put([]byte("opens the connections"), 9); err != nil {
		t.Fatal(err)
	}
	c.commit = burstCommitTime
	return b
}

// start begins to store the blocks, a millisecond apart.
func (b *burst) start() {
	env := b.coordinator.Env
	b.errs = make([]error, len(b.blocks))
	b.coordinator.must(func(ctx context.Context, s *testStore) error {
		b.tasks = rt.NewGroup(env, env.Background())
		for i, data := range b.blocks {
			buf, _, err := s.Buffers.BufferUpload(ctx, bytes.NewReader(data), block.SizeMax)
			if err != nil {
				return err
			}
			putCtx, cancel := env.WithCancel(env.Background())
			b.cancels = append(b.cancels, cancel)
			b.tasks.Go("put", func(context.Context) error {
				defer buf.Release()
				b.errs[i] = s.Put(putCtx, b.hashes[i], buf, refOf(1), nil)
				b.finished++
				return nil
			})
			_ = env.Sleep(ctx, time.Millisecond)
		}
		return nil
	})
}

// runUntilBatchIsSent returns just after the call of the batch has begun.
func (b *burst) runUntilBatchIsSent() {
	if err := b.Sched.RunUntil(time.Minute, func() bool { return b.batchedBlocks() > 0 }); err != nil {
		b.T.Fatal(err)
	}
}

// wait waits for the result of every block.
func (b *burst) wait() {
	b.coordinator.must(func(context.Context, *testStore) error { return b.tasks.Wait() })
}

func (b *burst) batchedBlocks() int { return int(b.Sched.Counter("block_batched_total")) }

// isStored reports whether the replica has the file, the record and the reference of a block.
func (b *burst) isStored(i int) bool {
	h := b.hashes[i]
	return b.replica.known(h) && b.replica.whole(h) && b.replica.refers(h) == 1
}

// Blocks that wait for the same node share a call and a commit.
func TestWaitingBlocksShareCall(t *testing.T) {
	b := newBurst(t, "")
	before := b.replica.local.Stats().Updates
	b.start()
	b.wait()
	for i, err := range b.errs {
		if err != nil || !b.isStored(i) {
			t.Errorf("block %d is not stored: %v", i, err)
		}
	}

	updates := b.replica.local.Stats().Updates - before
	if batched := b.batchedBlocks(); batched != burstBlocks-firstBatched || updates != firstBatched+1 {
		t.Errorf("%d batched blocks and %d transactions", batched, updates)
	}
}

// A block that fails does not affect the others in its batch, and its error reaches the coordinator.
func TestBlocksOfBatchFailIndependently(t *testing.T) {
	testtier.SkipSlow(t)
	for _, tt := range []struct {
		name    string
		mutant  string
		prepare func(b *burst)
		want    error
		failed  []int
	}{{
		name:    "damaged content",
		mutant:  "batch: blocks are not verified",
		prepare: func(b *burst) { b.blocks[victim][0]++ },
		want:    block.ErrCorrupt,
		failed:  []int{victim},
	}, {
		name:   "deleted reference",
		mutant: "batch: a refused transaction counts as committed",
		prepare: func(b *burst) {
			// The coordinator must not know, or its own copy would decide the outcome.
			b.replica.must(func(ctx context.Context, s *testStore) error {
				now, err := b.replica.Clock.Now(ctx)
				if err != nil {
					return err
				}
				return s.Local.Index.ReleaseRefs(ctx, []block.Owner{{1}}, b.hashes[victim:victim+1], now, b.View.Plan())
			})
		},
		want:   block.ErrReferenceDeleted,
		failed: []int{victim},
	}, {
		name:    "full disk",
		mutant:  "batch: all files share the first result",
		prepare: func(b *burst) { b.replica.disk.Capacity = (burstBlocks-1)*block.SizeMax - block.SizeMax/2 },
		want:    block.ErrDiskFull,
		failed:  []int{burstBlocks - 2, burstBlocks - 1},
	}} {
		for _, mutant := range sched.MutantsToTest(tt.mutant) {
			b := newBurst(t, mutant)
			tt.prepare(b)
			b.start()
			b.wait()

			var wrong []int
			for i, err := range b.errs {
				isRight := err == nil && b.isStored(i)
				if slices.Contains(tt.failed, i) {
					isAbsent := !b.replica.known(b.hashes[i]) && b.replica.disk.Peek(b.hashes[i]) == nil
					isRight = isAbsent && errors.Is(err, tt.want) && errors.Is(err, rpc.ErrRemote)
				}
				if !isRight {
					wrong = append(wrong, i)
				}
			}
			if b.batchedBlocks() == 0 || (len(wrong) > 0) != (mutant != "") {
				t.Errorf("%s, mutant %q: %d batched blocks, wrong outcomes for %v: %v", tt.name, mutant,
					b.batchedBlocks(), wrong, b.errs)
			}
		}
	}
}

// A block that occurs twice in an upload does not meet itself in a batch, whose blocks are locked together.
func TestBatchOmitsRepeatedBlock(t *testing.T) {
	testtier.SkipSlow(t)
	b := newBurst(t, "")
	b.blocks[victim] = b.blocks[firstBatched]
	b.hashes[victim] = b.hashes[firstBatched]
	b.start()
	b.wait()
	if err := errors.Join(b.errs...); err != nil || b.batchedBlocks() != 3 {
		t.Errorf("%d batched blocks: %v", b.batchedBlocks(), err)
	}
}

// A cancelled block returns its buffer at once, whether or not it makes the call, and the others are still stored.
func TestCancelledBlockLeavesBatch(t *testing.T) {
	testtier.SkipSlow(t)
	for _, mutant := range sched.MutantsToTest("batch: an interrupted call fails all of its blocks") {
		for _, cancelled := range []int{firstBatched, victim} {
			b := newBurst(t, mutant)
			b.start()
			b.runUntilBatchIsSent()
			b.replica.disk.Hung = true
			b.coordinator.Do(func(context.Context) { b.cancels[cancelled]() })
			b.Run(10 * time.Second) // until the calls to the third node have failed

			var held int64
			b.coordinator.Do(func(context.Context) { held = b.coordinator.store.BuffersUsed() })
			b.replica.disk.Hung = false
			b.wait()
			others := errors.Join(slices.Delete(slices.Clone(b.errs), cancelled, cancelled+1)...)
			if (others != nil) != (mutant != "") || (mutant == "" && held != burstBlocks-firstBatched-1) {
				t.Errorf("mutant %q, block %d cancelled: %d buffers held; the others: %v", mutant, cancelled, held,
					others)
			}
		}
	}
}

// Wherever a power cut interrupts a batch, the replica has every block that it has recorded or acknowledged.
func TestBatchSurvivesPowerCut(t *testing.T) {
	testtier.SkipSlow(t)
	isFileVisible := func(b *burst) bool { return b.replica.disk.Peek(b.hashes[victim]) != nil }
	for _, tt := range []struct {
		name           string
		isReached      func(b *burst) bool
		delay          time.Duration
		isAcknowledged bool
	}{
		{"before the files are durable", isFileVisible, 0, false},
		{"during the commit", isFileVisible, burstCommitTime / 2, false},
		{"after the response", func(b *burst) bool { return b.finished == burstBlocks }, 0, true},
	} {
		b := newBurst(t, "")
		b.start()
		if err := b.Sched.RunUntil(time.Minute, func() bool { return tt.isReached(b) }); err != nil {
			t.Fatal(err)
		}
		b.Run(tt.delay)
		b.replica.crash()
		b.wait()
		b.replica.boot()

		for i, h := range b.hashes {
			isRecorded := b.replica.known(h)
			if (isRecorded || b.errs[i] == nil) && !b.isStored(i) {
				t.Errorf("%s: block %d is lost; recorded: %v, error: %v", tt.name, i, isRecorded, b.errs[i])
			}
		}
		if b.batchedBlocks() == 0 || (b.errs[victim] == nil) != tt.isAcknowledged {
			t.Errorf("%s: %d batched blocks, and the error %v", tt.name, b.batchedBlocks(), b.errs[victim])
		}
	}
}
