// Package erasure cuts a block into Reed-Solomon fragments, of which any k restore it, and defines the format in
// which a fragment is stored and sent:
//
//	| payload, ⌈size/k⌉ bytes | size, 4 | k, 1 | position, 1 | checksum, 8 | Form, 1 |
//
// Integers are big endian. The payload of a position below k is that part of the content, padded with zeros; the
// other positions hold parity. The checksum is the XXH3-64 hash of the block's name followed by all bytes before
// the checksum, so it also detects a fragment that is filed under another block's name. It cannot detect a
// fragment that was cut incorrectly, so the caller must verify what it decodes.
//
// A fragment depends only on the content, k and its position, and not on the number of fragments or on the
// processor. All functions are deterministic and safe for concurrent use.
//
// Source: the systematic Vandermonde code of github.com/klauspost/reedsolomon, over GF(2^8).
//
// This package is not public API, and may change at any time.
package erasure

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/klauspost/reedsolomon"
	"github.com/zeebo/xxh3"
)

const (
	// Form is the last byte of every fragment. It distinguishes fragments from other encodings of a block.
	Form = 2
	// TrailerLen is the number of bytes that follow a fragment's payload.
	TrailerLen = headerLen + checksumLen + 1
	// DataMax is the largest k. A code has at most 2k fragments.
	DataMax = 16

	headerLen   = 6
	checksumLen = 8
)

// ErrInvalid means that bytes are not an intact fragment of the named block, or that fragments do not belong
// together.
var ErrInvalid = errors.New("invalid fragment")

// Fragment is a parsed fragment.
type Fragment struct {
	Size     int // length of the block's content, in bytes
	Data     int // k, the number of fragments that restore the block
	Position int
	Checksum uint64
	Payload  []byte // aliases the parsed bytes
}

// FragmentLen returns the stored length of each fragment of a block of size bytes.
func FragmentLen(size, k int) int { return payloadLen(size, k) + TrailerLen }

func payloadLen(size, k int) int { return (size + k - 1) / k }

func isValidCode(k, n int) bool { return k >= 2 && k <= DataMax && n > k && n <= 2*k }

func newCoder(k, n int) (reedsolomon.Encoder, error) {
	return reedsolomon.New(k, n-k, reedsolomon.WithMaxGoroutines(1), reedsolomon.WithInversionCache(false))
}

// Encode returns the fragments of content for the positions 0 to n-1. They are stored in mem if its capacity is at
// least n * FragmentLen(len(content), k). mem must not overlap content.
//
// Errors: content is empty, or the code violates 2 ≤ k ≤ DataMax and k < n ≤ 2k.
func Encode(mem []byte, name [32]byte, content []byte, k, n int) ([][]byte, error) {
	if !isValidCode(k, n) || len(content) == 0 {
		return nil, fmt.Errorf("cannot cut %d bytes into %d fragments of which %d hold data", len(content), n, k)
	}
	coder, err := newCoder(k, n)
	if err != nil {
		return nil, err
	}

	length, payload := FragmentLen(len(content), k), payloadLen(len(content), k)
	mem = slices.Grow(mem[:0], n*length)
	fragments, rest := make([][]byte, n), content
	for i := range fragments {
		fragments[i] = mem[i*length : i*length+payload : (i+1)*length]
		if i < k {
			copied := copy(fragments[i], rest)
			clear(fragments[i][copied:])
			rest = rest[copied:]
		}
	}

	if err := coder.Encode(fragments); err != nil {
		return nil, err
	}
	for i, f := range fragments {
		f = append(binary.BigEndian.AppendUint32(f, uint32(len(content))), byte(k), byte(i))
		fragments[i] = append(binary.BigEndian.AppendUint64(f, checksum(name, f)), Form)
	}
	return fragments, nil
}

func checksum(name [32]byte, data []byte) uint64 {
	var h xxh3.Hasher
	_, _ = h.Write(name[:]) // a Hasher never fails
	_, _ = h.Write(data)
	return h.Sum64()
}

// Peek returns the fragment that the trailer of stored describes, without verifying it. ok is false if stored does
// not end like a fragment.
func Peek(stored []byte) (f Fragment, ok bool) {
	end := len(stored) - TrailerLen
	if end < 1 || stored[len(stored)-1] != Form {
		return f, false
	}
	t := stored[end:]
	return Fragment{
		Size:     int(binary.BigEndian.Uint32(t)),
		Data:     int(t[4]),
		Position: int(t[5]),
		Checksum: binary.BigEndian.Uint64(t[headerLen:]),
		Payload:  stored[:end:end],
	}, true
}

// Parse verifies the trailer and the checksum of a stored fragment of the named block.
//
// Errors: ErrInvalid.
func Parse(name [32]byte, stored []byte) (Fragment, error) {
	f, ok := Peek(stored)
	switch {
	case !ok || !isValidCode(f.Data, max(f.Data, f.Position)+1) || len(f.Payload) != payloadLen(f.Size, f.Data):
		return Fragment{}, fmt.Errorf("%w: malformed trailer after %d bytes", ErrInvalid, len(stored))
	case checksum(name, stored[:len(f.Payload)+headerLen]) != f.Checksum:
		return Fragment{}, fmt.Errorf("%w: checksum mismatch", ErrInvalid)
	}
	return f, nil
}

// Decode restores a block's content from exactly k parsed fragments with distinct positions. The content is stored
// in mem if its capacity is at least the content's size plus k. mem must not overlap the fragments.
//
// Errors: ErrInvalid if the fragments differ in k or size, share a position, or are not k in number.
func Decode(mem []byte, fragments []Fragment) ([]byte, error) {
	if len(fragments) == 0 || len(fragments) != fragments[0].Data {
		return nil, fmt.Errorf("%w: %d fragments do not match their code", ErrInvalid, len(fragments))
	}
	k := len(fragments)
	size := fragments[0].Size
	payload := len(fragments[0].Payload)
	shards, n := make([][]byte, 2*k), k
	for _, f := range fragments {
		if f.Data != k || f.Size != size || shards[f.Position] != nil {
			return nil, fmt.Errorf("%w: fragment %d does not fit the others", ErrInvalid, f.Position)
		}
		shards[f.Position], n = f.Payload, max(n, f.Position+1)
	}

	mem = slices.Grow(mem[:0], k*payload)
	for i := range k { // an empty shard is reconstructed into its capacity
		shards[i] = append(mem[i*payload:i*payload:(i+1)*payload], shards[i]...)
	}

	if n == k {
		return mem[:size], nil
	}
	coder, err := newCoder(k, n)
	if err == nil {
		err = coder.ReconstructData(shards[:n])
	}
	return mem[:size], err
}
