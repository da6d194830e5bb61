package object

import (
	"context"
	"errors"

	"granary/core/lib/timing"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/transfer"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
)

// errFetchAborted is the result of a fetch task that panicked before producing a result.
var errFetchAborted = errors.New("block fetch ended without a result")

// pendingBlock is a block fetch in progress. Its holder must either await it successfully once or release it.
type pendingBlock struct {
	s        *sharedState
	future   *rt.Future[*block.Buffer]
	hash     block.Hash // valid once await has succeeded
	reserved bool       // read-ahead memory is reserved for the block; see transfer.ClientBuffers
}

// blockRead describes the fetch of one block of a version.
type blockRead struct {
	bucket  bucket.BucketID
	size    int64 // of the stored content, which includes the overhead of SSE-C
	coded   bool
	partial bool // the reader needs only a part of the block
}

// newBlockRead describes the fetch of the block at position at, for a reader that needs the next n bytes of v.
func newBlockRead(b bucket.BucketID, v *model.Version, at model.BlockPosition, n int64) blockRead {
	return blockRead{
		bucket:  b,
		size:    at.BlockLen() + v.CipherOverhead(),
		coded:   v.Coded,
		partial: at.Offset > 0 || n < at.BlockLen(),
	}
}

// startBlockFetch starts to fetch a block in the background. The hash function resolves the block's hash.
func (s *sharedState) startBlockFetch(ctx context.Context, read blockRead,
	hash func(context.Context) (block.Hash, error)) *pendingBlock {
	p := &pendingBlock{s: s, future: rt.NewFuture[*block.Buffer](s.env)}
	s.group.Go("fetch block", func(context.Context) error {
		defer p.future.Set(nil, errFetchAborted) // takes effect only after a panic
		h, err := hash(ctx)
		if err != nil {
			p.future.Set(nil, err)
			return nil
		}
		p.hash = h
		p.future.Set(s.readBlock(ctx, h, read))
		return nil
	})
	return p
}

// readBlock reads a block. It fails with block.ErrLost if the block exists nowhere, so that the client is not told to
// retry.
func (s *sharedState) readBlock(ctx context.Context, h block.Hash, read blockRead) (buf *block.Buffer, err error) {
	// Whole blocks bypass the cache. They would displace those of ranges, and checks must reach the replicas.
	opts := transfer.ReadOptions{Coded: read.coded}
	if read.partial {
		buf, err = s.blocks.Fetcher.ReadCached(ctx, transfer.CacheKey{Bucket: read.bucket, Hash: h}, read.size, opts)
	} else {
		buf, err = s.blocks.Fetcher.Read(ctx, h, read.size, opts)
	}
	missing := errors.Is(err, block.ErrNotFound) || errors.Is(err, block.ErrCorrupt) ||
		errors.Is(err, block.ErrTooFewFragments)
	if missing && s.config.IsBlockLost != nil && s.config.IsBlockLost(ctx, h) {
		err = lostBlockError{h}
	}
	return buf, err
}

func (p *pendingBlock) await(ctx context.Context) (*block.Buffer, error) {
	defer timing.From(ctx).Begin(timing.Blocks).End()
	buf, err := p.future.Get(ctx)
	if err == nil && p.reserved {
		p.s.blocks.Buffers.ReleaseReadAhead()
	}
	return buf, err
}

// release frees the block's buffer as soon as the fetch ends. The caller should have cancelled the fetch.
func (p *pendingBlock) release() {
	p.s.group.Go("drop block", func(context.Context) error {
		if buf, err := p.future.Get(rt.Forever); err == nil {
			buf.Release()
		}
		if p.reserved {
			p.s.blocks.Buffers.ReleaseReadAhead()
		}
		return nil
	})
}
