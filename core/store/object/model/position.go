package model

import (
	"fmt"

	"granary/core/rt"
	"granary/core/store/block"
)

// BlockPosition locates a byte of an object: the owner and block that contain it, and its offset within that
// block.
type BlockPosition struct {
	Owner     block.Owner
	Block     int   // index in the owner's block list
	Offset    int64 // byte offset within the block
	BlockSize int64 // size of each of the owner's blocks except the last
	Remaining int64 // bytes from this position to the end of the owner's content
	part      int   // part number of the owner
	ownerSize int64 // total bytes of the owner's content
}

// BlockLen returns the plaintext length of the block that contains the position.
func (p BlockPosition) BlockLen() int64 { return min(p.BlockSize, p.Offset+p.Remaining) }

// SegmentID identifies a segment of an owner's block list.
type SegmentID struct {
	Owner  block.Owner
	Number int
}

// SegmentBlocksIn returns SegmentBlocks, unless env is a simulation with tiny limits. The value is part of the stored
// format, and is the same for all nodes throughout a simulation.
func SegmentBlocksIn(env rt.Env) int {
	return env.BatchLimit("object: blocks per segment", SegmentBlocks)
}

// SegmentAt returns the block list segment that holds the hash of the block at a position.
func (t *Tables) SegmentAt(p BlockPosition) SegmentID {
	return SegmentID{p.Owner, p.Block / t.SegmentBlocks}
}

// HashInSegment returns the hash of the block at position at; ok is false if the segment is too short.
func (t *Tables) HashInSegment(segment []byte, at BlockPosition) (h block.Hash, ok bool) {
	i := at.Block % t.SegmentBlocks * HashLen
	if i+HashLen > len(segment) {
		return h, false
	}
	return block.Hash(segment[i : i+HashLen]), true
}

// StartOffset returns the offset of the first byte of a read, or -1 if the requested part does not exist. A
// part other than 0 takes precedence over offset, and a negative offset counts from the end.
func (v Version) StartOffset(offset int64, part int) int64 {
	if part > 0 {
		off, _, err := v.PartRange(part)
		if err != nil {
			return -1
		}
		return off
	}
	if offset < 0 {
		return max(0, v.Size+offset)
	}
	return offset
}

// LocateOffset returns the block position of byte off; ok is false if off is out of range or the content is
// inline.
func (v Version) LocateOffset(off int64) (at BlockPosition, ok bool) {
	if off < 0 || off >= v.Size || v.Inline {
		return at, false
	}
	for _, p := range v.PartList() {
		if size := v.BlockSizeOf(p); off < p.Size && size > 0 {
			return BlockPosition{
				Owner:     p.Owner,
				Block:     int(off / size),
				Offset:    off % size,
				BlockSize: size,
				Remaining: p.Size - off,
				part:      p.Number,
				ownerSize: p.Size,
			}, true
		}
		off -= p.Size
	}
	return at, false
}

// FirstContentSortKey returns the sort key of the first content row that a read of v needs; ok is false if it
// needs none.
func (t *Tables) FirstContentSortKey(v Version, key []byte, offset int64, part int) (sort []byte, ok bool) {
	if v.Exists() && v.Inline {
		return ContentSortKey(key, block.Owner(v.ID), 0), true
	}
	at, ok := v.LocateOffset(v.StartOffset(offset, part))
	if !ok || !v.Exists() {
		return nil, false
	}
	segment := t.SegmentAt(at)
	return ContentSortKey(key, segment.Owner, segment.Number), true
}

// PartRange returns the byte range of part number n. Errors: ErrInvalidPart.
func (v Version) PartRange(n int) (off, length int64, err error) {
	for i, p := range v.PartList() {
		if (i+1 == n && !v.Multipart) || (p.Number == n && v.Multipart) {
			return off, p.Size, nil
		}
		off += p.Size
	}
	return 0, 0, fmt.Errorf("part %d: %w", n, ErrInvalidPart)
}
