package block

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/klauspost/compress/zstd"
	"github.com/zeebo/blake3"

	"granary/core/lib/erasure"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// Encodings of a block's stored form, used on disk and on the wire: the plain or compressed bytes, followed
// by a one-byte trailer that holds one of these values. Fragments have the format of package erasure.
const (
	formPlain    = 0
	formZstd     = 1
	formFragment = erasure.Form
)

const (
	// sampleSize is the length of the prefix that is compressed to predict the gain. gainMin is the minimum
	// size reduction, in percent, for which a block is stored compressed.
	sampleSize = 32 << 10
	gainMin    = 10
	// compressMin is the smallest block worth compressing.
	compressMin = 512
	// codersMax is the maximum number of concurrent zstd encoders, and likewise of decoders. Each needs a few
	// MiB.
	codersMax = 4
)

// ErrCorrupt means that a block's bytes do not match its hash.
var ErrCorrupt = rpc.RegisterError("block.corrupt", errors.New("block corrupt"))

// HashOf returns the hash of a block's content.
func HashOf(data []byte) Hash { return blake3.Sum256(data) }

// blockCodec converts blocks to and from their stored form.
type blockCodec struct {
	env      rt.Env
	compress bool
	encoders *coderPool[*encoder]
	decoders *coderPool[*decoder]
}

func newBlockCodec(env rt.Env, compress bool) *blockCodec {
	return &blockCodec{env: env, compress: compress, encoders: newCoderPool(env, newEncoder),
		decoders: newCoderPool(env, newDecoder)}
}

// encodeStored converts buf's content to its stored form, in place.
func (f *blockCodec) encodeStored(ctx context.Context, buf *Buffer) ([]byte, error) {
	return f.encodeIfAtMost(ctx, buf, SizeMax+trailerLen)
}

// encodeIfAtMost is like encodeStored, but returns nil and leaves buf unchanged if the stored form would have more
// than limit bytes.
func (f *blockCodec) encodeIfAtMost(ctx context.Context, buf *Buffer, limit int) ([]byte, error) {
	if len(buf.Data) > SizeMax {
		rt.Break("block of %d bytes, at most %d", len(buf.Data), SizeMax)
	}
	switch packed, err := f.tryCompress(ctx, buf, limit-trailerLen); {
	case packed:
		return append(buf.Data, formZstd), nil
	case err != nil || len(buf.Data)+trailerLen > limit:
		return nil, err
	}
	return append(buf.Data, formPlain), nil
}

// tryCompress compresses buf's content if compression is enabled, saves at least gainMin percent and leaves at
// most limit bytes. It reports whether it did.
func (f *blockCodec) tryCompress(ctx context.Context, buf *Buffer, limit int) (bool, error) {
	data := buf.Data
	if !f.compress || len(data) < compressMin {
		return false, nil
	}
	e, err := f.encoders.acquire(ctx)
	if err != nil {
		return false, err
	}
	defer f.encoders.release(e)
	if n := min(len(data), sampleSize); n < len(data) && compressionGainPercent(n, len(e.encode(data[:n]))) < gainMin {
		return false, nil
	}
	out := e.encode(data)
	f.env.Charge(rt.Zstd, len(data))
	if compressionGainPercent(len(data), len(out)) < gainMin || len(out) > limit {
		return false, nil
	}
	buf.Data = append(buf.mem[:0], out...)
	return true, nil
}

// compressionGainPercent returns the size reduction from a to b, as a percentage of a.
func compressionGainPercent(a, b int) int { return (a - b) * 100 / a }

// verifyStored checks that stored is a valid copy or fragment of block h.
//
// Errors: ErrCorrupt, or the context's error.
func (f *blockCodec) verifyStored(ctx context.Context, stored []byte, h Hash) error {
	_, err := f.decodeAndVerify(ctx, stored, h, nil)
	if errors.Is(err, errFragment) {
		return nil
	}
	return err
}

// decodeStored verifies a stored block and returns its content. A compressed block is decompressed into dst,
// which may overlap stored.
//
// Errors: as verifyStored; errFragment for an intact fragment.
func (f *blockCodec) decodeStored(ctx context.Context, stored []byte, h Hash, dst []byte) ([]byte, error) {
	return f.decodeAndVerify(ctx, stored, h, dst[:0])
}

func (f *blockCodec) decodeAndVerify(ctx context.Context, stored []byte, h Hash, dst []byte) ([]byte, error) {
	if len(stored) == 0 || len(stored) > SizeMax+trailerLen {
		return nil, fmt.Errorf("block %v: invalid stored size of %d bytes: %w", h, len(stored), ErrCorrupt)
	}
	body := stored[:len(stored)-trailerLen]
	switch form := stored[len(body)]; form {
	case formPlain:
		return body, f.checkHash(body, h)
	case formFragment:
		_, err := parseFragment(h, stored)
		return nil, cmp.Or(err, errFragment)
	case formZstd:
	default:
		return nil, fmt.Errorf("block %v: unknown encoding %d: %w", h, form, ErrCorrupt)
	}
	d, err := f.decoders.acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer f.decoders.release(d)
	out, err := d.decode(body)
	if err != nil {
		return nil, fmt.Errorf("block %v: %w: %w", h, ErrCorrupt, err)
	}
	if err := f.checkHash(out, h); err != nil || dst == nil {
		return nil, err
	}
	return append(dst, out...), nil
}

func (f *blockCodec) checkHash(content []byte, h Hash) error {
	f.env.Charge(rt.BLAKE3, len(content))
	if got := HashOf(content); got != h {
		return fmt.Errorf("block %v: %d bytes hash to %v: %w", h, len(content), got, ErrCorrupt)
	}
	return nil
}

// encoder compresses into an internal buffer, which is valid until the next call.
type encoder struct {
	zstd *zstd.Encoder
	out  []byte
}

func newEncoder() *encoder {
	z, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest),
		zstd.WithEncoderCRC(false), zstd.WithWindowSize(SizeMax))
	if err != nil {
		rt.Break("zstd encoder: %v", err)
	}
	return &encoder{zstd: z}
}

func (e *encoder) encode(data []byte) []byte {
	e.out = e.zstd.EncodeAll(data, e.out[:0])
	return e.out
}

// decoder decompresses at most SizeMax bytes into an internal buffer, which is valid until the next call.
type decoder struct {
	zstd *zstd.Decoder
	out  []byte
}

func newDecoder() *decoder {
	z, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(SizeMax),
		zstd.WithDecoderLowmem(true), zstd.WithDecodeAllCapLimit(true))
	if err != nil {
		rt.Break("zstd decoder: %v", err)
	}
	return &decoder{zstd: z, out: make([]byte, 0, SizeMax)}
}

func (d *decoder) decode(packed []byte) ([]byte, error) { return d.zstd.DecodeAll(packed, d.out) }

// coderPool is a pool of at most codersMax encoders or decoders.
type coderPool[T any] struct {
	limit *rt.Semaphore
	free  rt.Pool
	build func() T
}

func newCoderPool[T any](env rt.Env, build func() T) *coderPool[T] {
	return &coderPool[T]{free: env.NewPool(), limit: rt.NewSemaphore(env, codersMax), build: build}
}

func (s *coderPool[T]) acquire(ctx context.Context) (coder T, err error) {
	if err := s.limit.Acquire(ctx, 1); err != nil {
		return coder, err
	}
	if coder, ok := s.free.Get().(T); ok {
		return coder, nil
	}
	return s.build(), nil
}

func (s *coderPool[T]) release(coder T) {
	s.free.Put(coder)
	s.limit.Release(1)
}
