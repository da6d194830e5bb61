package transfer

import (
	"context"
	"errors"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/store/block/local"
)

// ReadOptions holds hints for reading a block. Wrong hints cost only time.
type ReadOptions struct {
	// Coded is set if the block is probably stored as fragments, so that several replicas are asked at once.
	Coded bool
}

// Read fetches and verifies a block, asking first the replica expected to be fastest. It tries the next
// replica if one fails. If a buffer is free, it also sends a hedged request when a replica is unresponsive or
// slower than usual. An erasure-coded block is decoded from the fragments of several replicas. size is an upper
// bound on the content's size. The caller must release the buffer.
//
// Errors: *quorum.Error if no replica delivered the block, wrapping ErrTooFewFragments if some fragments were
// found; rpc.ErrOverloaded; the context's error.
func (f *Fetcher) Read(ctx context.Context, h local.Hash, size int64, opts ReadOptions) (*local.Buffer, error) {
	view, err := f.Topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return nil, err
	}

	// The hint may be wrong either way. A fragment ends the search for a copy, and the assembler accepts copies.
	if !opts.Coded || !f.expectsFragments(view, h, size) {
		buf, err := f.readCopy(ctx, view, h, size)
		if !errors.Is(err, local.ErrFragment) {
			return buf, err
		}
		f.Env.Sometimes("a reader that expected a copy got a fragment", true)
	}

	buf, err := f.reading.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	if err := f.readFragments(ctx, view, h, size, buf); err != nil {
		buf.Release()
		return nil, err
	}
	return buf, nil
}

// ReadCached is like Read for a caller that needs only a part of the block, and may soon ask for the next one. The
// block is kept in memory for a while, so success does not show that any replica still has it. The caller must not
// modify the content before it has called MakeWritable.
func (f *Fetcher) ReadCached(ctx context.Context, key CacheKey, size int64, opts ReadOptions) (*local.Buffer, error) {
	// A cached block takes a buffer too, since the pool bounds the evicted blocks that slow clients can hold on to.
	if f.ranges.contains(key) {
		buf, err := f.reading.Acquire(ctx)
		if err != nil {
			return nil, err
		}
		if f.ranges.lendBlock(key, buf) {
			f.Env.Sometimes("a range was served from memory", true)
			return buf, nil
		}
		buf.Release() // the block was evicted during the wait
	}

	buf, err := f.Read(ctx, key.Hash, size, opts)
	if err != nil {
		return nil, err
	}
	f.ranges.addBlock(key, buf)
	return buf, nil
}

// expectsFragments reports whether a block with a coded reference must probably be assembled from fragments.
func (f *Fetcher) expectsFragments(view migration.View, h local.Hash, size int64) bool {
	if !f.Local.Codec.MayBeCoded(size) || dataFragmentsIn(view) == 0 {
		return false
	}
	held, present, err := f.Local.Index.Holding(h)
	return err != nil || !present || !held.IsCopy()
}

// dataFragmentsIn returns the largest k among the live sets, or 0 if none has a code.
func dataFragmentsIn(view migration.View) (k int) {
	for _, set := range view.Live {
		k = max(k, set.Code.Data)
	}
	return k
}

// readFragments restores the content of a block into dst for a client.
func (f *Fetcher) readFragments(ctx context.Context, view migration.View, h local.Hash, size int64,
	dst *local.Buffer) error {
	k := max(2, dataFragmentsIn(view))
	if err := f.assembling.Acquire(ctx, int64(k)); err != nil {
		return err
	}
	defer f.assembling.Release(int64(k))

	nodes := f.withOtherMembers(f.links.orderForRead(view.Targets()))
	a := &assembler{
		fetcher: f,
		hash:    h,
		dst:     dst,
		k:       k,
		timeout: f.links.transferTimeout(nodes, getTimeout, min(size, local.SizeMax)),
		fetch: func(ctx context.Context, call *fetchCall, buf *local.Buffer) ([]byte, error) {
			return f.readStoredFrom(ctx, h, call, size, buf)
		},
	}
	defer a.close()

	if err := a.run(ctx, view, nodes); err != nil {
		if ctx.Err() == nil {
			f.Quorum.CountFailure("read")
		}
		return err
	}

	f.Env.Sometimes("a block was decoded from fragments", len(a.fragments) >= k)
	if a.mismatch {
		_, _ = a.correctWrongFragments(ctx) // the content is verified, so the read succeeds regardless
	}
	return nil
}
