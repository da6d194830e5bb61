package object

import (
	"context"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/store/block/transfer"
	"granary/core/store/table"
	"granary/sim/sched"
	"granary/sim/testcluster"
)

// clientBody is a body that is read from a connection, which it also stands for.
type clientBody struct {
	*testBody
	bytesRead int64
	onStall   func()
	// beforeRead is called before each read, and may stall the client.
	beforeRead func()
}

func (b *clientBody) BytesRead() int64 { return b.bytesRead }

func (b *clientBody) OnStall(f func()) { b.onStall = f }

func (b *clientBody) Read(p []byte) (int, error) {
	b.beforeRead()
	n, err := b.testBody.Read(p)
	b.bytesRead += int64(n)
	return n, err
}

// The blocks of a fast client share calls, but a block leaves at once if the client stalls or the upload is about
// to end.
func TestUploadIsCorkedOnlyWhileDataArrives(t *testing.T) {
	const (
		blockSize = 128 << 10
		blocks    = 17
		// readTime is the time for reading and hashing a block, and more than that for storing it.
		readTime = 20 * time.Millisecond
	)
	for _, tt := range []struct {
		name        string
		mutant      string
		stallsAfter func(blocks int) bool
		wantBatched int // blocks for each replica
	}{
		{"fast client", "batch: the last blocks are corked", func(int) bool { return false }, 12},
		{"one stall", "batch: a stall leaves the cork closed", func(n int) bool { return n == 6 }, 11},
		{"slow client", "batch: a stall leaves the cork closed", func(int) bool { return true }, 0},
	} {
		for _, mutant := range sched.MutantsToTest(tt.mutant) {
			c := newClusterOf(t, 0, blockSize, testcluster.FlatTopology(3, time.Millisecond), table.GCConfig{}, mutant)
			var delayed []int
			c.nodes[0].must(func(ctx context.Context, s *Store) error {
				body := &clientBody{testBody: newBody(content(1, blocks*blockSize))}
				body.beforeRead = func() {
					read := int(body.bytesRead / blockSize)
					isStalled := tt.stallsAfter(read)
					if isStalled && body.onStall != nil {
						body.onStall()
					}
					_ = s.env.Sleep(ctx, readTime)
					isDue := isStalled || read > blocks-transfer.BatchMax
					for _, n := range c.nodes {
						if isDue && len(n.disk.Files()) < read {
							delayed = append(delayed, read)
						}
					}
				}
				ctx = rt.WithInput(ctx, body)
				_, err := s.Put(ctx, plainBucket, "key", nil, blocks*blockSize, body, WriteOptions{})
				return err
			})

			batched := int(c.Sched.Counter("block_batched_total")) / 2
			if (len(delayed) > 0) != (mutant != "") || (mutant == "" && batched != tt.wantBatched) {
				t.Errorf("%s, mutant %q: %d batched blocks, want %d; delayed after the blocks %v", tt.name, mutant,
					batched, tt.wantBatched, delayed)
			}
			c.checkBuffersReleased()
		}
	}
}
