package local

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"granary/core/lib/erasure"
)

// defaultCodedSizeMin is the default for Config.CodedSizeMin. Smaller files cost a disk more in seeks than they
// save in space.
const defaultCodedSizeMin = 128 << 10

// ErrFragment means that a replica returned a fragment to a reader that expected a copy.
var ErrFragment = errors.New("the replica has only a fragment of the block")

// ParseFragment verifies a stored fragment of block h.
//
// Errors: ErrCorrupt.
func ParseFragment(h Hash, stored []byte) (erasure.Fragment, error) {
	f, err := erasure.Parse(h, stored)
	if err != nil {
		return f, fmt.Errorf("block %v: %w: %w", h, ErrCorrupt, err)
	}
	if f.Size > SizeMax {
		return f, fmt.Errorf("block %v: a fragment of %d bytes of content: %w", h, f.Size, ErrCorrupt)
	}
	return f, nil
}

// UncodedMax returns the largest stored size at which a block of size bytes is kept as copies, because it is too
// small for erasure coding or compresses to no more than a fragment.
func (c *Codec) UncodedMax(size, k int) int {
	return max(c.codedSizeMin-1, erasure.FragmentLen(size, k))
}

// CutFragments cuts the content of block h into n fragments, which are stored in mem.
//
// No replica can check a fragment against the block's hash, so a memory error here would spoil the block for good.
// The content is therefore hashed again after it has been encoded, and a second encoding must have the same
// checksums.
//
// Errors: ErrCorrupt.
func (c *Codec) CutFragments(h Hash, content []byte, k, n int, mem *Buffer) ([][]byte, error) {
	fragments, err := erasure.Encode(mem.mem, h, content, k, n)
	if err != nil {
		return nil, err
	}
	trailers := joinTrailers(fragments)
	if err := c.CheckHash(content, h); err != nil {
		return nil, err
	}
	if fragments, err = erasure.Encode(mem.mem, h, content, k, n); err != nil {
		return nil, err
	}
	if !bytes.Equal(trailers, joinTrailers(fragments)) {
		return nil, fmt.Errorf("block %v: two encodings differ; test this machine's memory: %w", h, ErrCorrupt)
	}
	return fragments, nil
}

func joinTrailers(fragments [][]byte) (trailers []byte) {
	for _, f := range fragments {
		trailers = append(trailers, f[len(f)-erasure.TrailerLen:]...)
	}
	return trailers
}

// replaceWithFragment replaces the content of block h in buf with the stored form of one of its fragments, and
// returns that.
func (c *Codec) replaceWithFragment(ctx context.Context, h Hash, buf *Buffer, want Holding) ([]byte, error) {
	mem, err := c.reencoding.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer mem.Release()
	fragments, err := c.CutFragments(h, buf.Data, want.Data, max(want.Data, want.Position)+1, mem)
	if err != nil {
		return nil, err
	}
	buf.Data = append(buf.mem[:0], fragments[want.Position]...)
	return buf.Data, nil
}

// EncodeAs converts the content of block h in buf to the stored form of want, or to a copy if the block is not
// worth coding.
func (c *Codec) EncodeAs(ctx context.Context, h Hash, buf *Buffer, want Holding) ([]byte, error) {
	if want.IsCopy() {
		return c.EncodeStored(ctx, buf)
	}
	stored, err := c.EncodeIfAtMost(ctx, buf, c.UncodedMax(len(buf.Data), want.Data))
	if stored != nil || err != nil {
		return stored, err
	}
	return c.replaceWithFragment(ctx, h, buf, want)
}

// InspectFile verifies the stored form of block h, and reports whether it is a copy or which fragment it is. A
// fragment is verified only by its checksum. It is meant for checkers, and allocates a decoder on every call for a
// compressed copy.
//
// Errors: ErrCorrupt.
func InspectFile(h Hash, stored []byte) (Holding, error) {
	if _, isFragment := erasure.Peek(stored); isFragment {
		f, err := ParseFragment(h, stored)
		return Holding{Data: f.Data, Position: f.Position}, err
	}
	_, err := new(Salvager).decodeCopy(h, stored)
	return Holding{}, err
}

// MayBeCoded reports whether a block with size bytes of content is large enough for erasure coding.
func (c *Codec) MayBeCoded(size int64) bool { return size+TrailerLen >= int64(c.codedSizeMin) }

// AcquireFragmentBuffer waits for a buffer that holds all fragments of a block. The caller must release it without
// waiting for anything else.
func (c *Codec) AcquireFragmentBuffer(ctx context.Context) (*Buffer, error) {
	return c.reencoding.Acquire(ctx)
}
