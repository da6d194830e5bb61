package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/klauspost/compress/zstd"
	"github.com/zeebo/blake3"

	"granary/core/lib/erasure"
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
	// alphabetMax is the number of different bytes in printable ASCII text, with tabs and line ends.
	alphabetMax = 98
	// codersMax is the maximum number of concurrent zstd encoders, and likewise of decoders. Each needs a few
	// MiB.
	codersMax = 4
)

// ErrCorrupt means that a block's bytes do not match its hash.
var ErrCorrupt = errors.New("block corrupt")

// HashOf returns the hash of a block's content.
func HashOf(data []byte) Hash { return blake3.Sum256(data) }

// Codec converts blocks to and from their stored form.
type Codec struct {
	env      rt.Env
	compress bool
	encoders *coderPool[*encoder]
	decoders *coderPool[*decoder]

	// These fields are needed only to cut fragments.
	codedSizeMin int
	reencoding   *BufferPool
}

func newBlockCodec(env rt.Env, compress bool) *Codec {
	return &Codec{
		env:      env,
		compress: compress,
		encoders: newCoderPool(env, newEncoder),
		decoders: newCoderPool(env, newDecoder),
	}
}

// EncodeStored converts buf's content to its stored form, in place.
func (c *Codec) EncodeStored(ctx context.Context, buf *Buffer) ([]byte, error) {
	return c.EncodeIfAtMost(ctx, buf, SizeMax+TrailerLen)
}

// EncodeIfAtMost is like EncodeStored, but returns nil and leaves buf unchanged if the stored form would have more
// than limit bytes.
func (c *Codec) EncodeIfAtMost(ctx context.Context, buf *Buffer, limit int) ([]byte, error) {
	if len(buf.Data) > SizeMax {
		rt.Break("block of %d bytes, at most %d", len(buf.Data), SizeMax)
	}
	switch packed, err := c.tryCompress(ctx, buf, limit-TrailerLen); {
	case packed:
		return append(buf.Data, formZstd), nil
	case err != nil || len(buf.Data)+TrailerLen > limit:
		return nil, err
	}
	return append(buf.Data, formPlain), nil
}

// tryCompress compresses buf's content if compression is enabled, saves at least gainMin percent and leaves at
// most limit bytes. It reports whether it did.
func (c *Codec) tryCompress(ctx context.Context, buf *Buffer, limit int) (bool, error) {
	data := buf.Data
	if !c.compress || len(data) < compressMin {
		return false, nil
	}

	e, err := c.encoders.acquire(ctx)
	if err != nil {
		return false, err
	}
	defer c.encoders.release(e)

	if n := min(len(data), sampleSize); n < len(data) && compressionGainPercent(n, len(e.encode(data[:n]))) < gainMin {
		return false, nil
	}
	out := e.encode(data)
	c.env.Charge(rt.Zstd, len(data))
	if compressionGainPercent(len(data), len(out)) < gainMin || len(out) > limit {
		return false, nil
	}
	buf.Data = append(buf.mem[:0], out...)
	return true, nil
}

// compressionGainPercent returns the size reduction from a to b, as a percentage of a.
func compressionGainPercent(a, b int) int { return (a - b) * 100 / a }

// compressionSaving returns the number of bytes by which a stored block is smaller than its uncompressed form, or 0 if
// it is not compressed. It reads only the header of the zstd frame, and verifies nothing.
func compressionSaving(stored []byte) int64 {
	var frame zstd.Header
	end := len(stored) - TrailerLen
	if end < 0 || stored[end] != formZstd || frame.Decode(stored[:end]) != nil {
		return 0
	}
	return max(0, int64(min(frame.FrameContentSize, SizeMax))-int64(end))
}

// VerifyStored checks that stored is a valid copy or fragment of block h.
//
// Errors: ErrCorrupt, or the context's error.
func (c *Codec) VerifyStored(ctx context.Context, stored []byte, h Hash) error {
	_, err := c.decodeAndVerify(ctx, stored, h, nil)
	if errors.Is(err, ErrFragment) {
		return nil
	}
	return err
}

// DecodeStored verifies a stored block and returns its content. A compressed block is decompressed into dst,
// which may overlap stored.
//
// Errors: as VerifyStored; ErrFragment for an intact fragment.
func (c *Codec) DecodeStored(ctx context.Context, stored []byte, h Hash, dst []byte) ([]byte, error) {
	return c.decodeAndVerify(ctx, stored, h, dst[:0])
}

func (c *Codec) decodeAndVerify(ctx context.Context, stored []byte, h Hash, dst []byte) ([]byte, error) {
	if len(stored) == 0 || len(stored) > SizeMax+TrailerLen {
		return nil, fmt.Errorf("block %v: invalid stored size of %d bytes: %w", h, len(stored), ErrCorrupt)
	}
	body := stored[:len(stored)-TrailerLen]
	switch form := stored[len(body)]; form {
	case formPlain:
		return body, c.CheckHash(body, h)
	case formFragment:
		_, err := ParseFragment(h, stored)
		return nil, cmp.Or(err, ErrFragment)
	case formZstd:
	default:
		return nil, fmt.Errorf("block %v: unknown encoding %d: %w", h, form, ErrCorrupt)
	}

	d, err := c.decoders.acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer c.decoders.release(d)

	out, err := d.decode(body)
	if err != nil {
		return nil, fmt.Errorf("block %v: %w: %w", h, ErrCorrupt, err)
	}
	if err := c.CheckHash(out, h); err != nil || dst == nil {
		return nil, err
	}
	return append(dst, out...), nil
}

// CheckHash returns ErrCorrupt unless content has the hash h.
func (c *Codec) CheckHash(content []byte, h Hash) error {
	c.env.Charge(rt.BLAKE3, len(content))
	if got := HashOf(content); got != h {
		return fmt.Errorf("block %v: %d bytes hash to %v: %w", h, len(content), got, ErrCorrupt)
	}
	return nil
}

// encoder compresses into an internal buffer, which is valid until the next call.
type encoder struct {
	// Where zstd finds no repeated strings, it can still code the bytes by their frequency, which halves a list of
	// numbers or hashes. Counting them is wasted on random data, so only the encoder for text does it. Each encoder is
	// created when it is first needed.
	binary, text *zstd.Encoder
	out          []byte
}

func newEncoder() *encoder { return &encoder{} }

func (e *encoder) encode(data []byte) []byte {
	z, isText := &e.binary, hasSmallAlphabet(data)
	if isText {
		z = &e.text
	}
	if *z == nil {
		*z = newZstdEncoder(isText)
	}
	e.out = (*z).EncodeAll(data, e.out[:0])
	return e.out
}

func newZstdEncoder(forText bool) *zstd.Encoder {
	z, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest),
		zstd.WithEncoderCRC(false), zstd.WithWindowSize(SizeMax), zstd.WithAllLitEntropyCompression(forText))
	if err != nil {
		rt.Break("zstd encoder: %v", err)
	}
	return z
}

// hasSmallAlphabet reports whether the start of data has at most alphabetMax different bytes. It rejects random data
// after about 120 bytes.
func hasSmallAlphabet(data []byte) bool {
	var seen [256]uint8
	different := 0
	for _, b := range data[:min(len(data), compressMin)] {
		different += int(1 - seen[b])
		seen[b] = 1
		if different > alphabetMax {
			return false
		}
	}
	return true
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

func (p *coderPool[T]) acquire(ctx context.Context) (coder T, err error) {
	if err := p.limit.Acquire(ctx, 1); err != nil {
		return coder, err
	}
	if coder, ok := p.free.Get().(T); ok {
		return coder, nil
	}
	return p.build(), nil
}

func (p *coderPool[T]) release(coder T) {
	p.free.Put(coder)
	p.limit.Release(1)
}
