// Package merkle keeps a Merkle tree over the rows of a node's store. So replicas find the rows in which they
// differ by comparing a few digests (source: Dynamo).
//
// Every transaction that changes a row updates the tree ([Tree.Change]), at the cost of a few records. Where
// key ranges begin depends on the keys alone. So replicas with the same rows have the same tree, in whatever
// order the rows came.
//
// The tree leaves out rows for which a [Hash] returns the zero Digest. Those must be all rows of a table.
package merkle

import (
	"bytes"
	"encoding/binary"
	"math/bits"

	"github.com/zeebo/blake3"

	"granary/core/lib/kv"
	"granary/core/store/table/rowkey"
)

// Hash returns the digest of a stored row: that of OfRow, or zero if the tree leaves out the row's table.
type Hash func(key, stored []byte) Digest

// recordPrefix is the first byte of the keys of digests. They are the node's own records, below all rows.
const recordPrefix = 0x7f

// The levels of the tree. Rows are level 0.
//
// A group is the rows of one table under one hash prefix. Inside it, a row begins a *range* if the hash of
// its key ends in enough zero bits. The range ends before the next such row. The rows before the first range
// have no record of their own; that of the group covers them.
const (
	levelRange = 1 // ranges of about 1 << rangeBits rows
	levelBroad = 2 // broad ranges, of about as many ranges
	levelGroup = 3
)

// rangeBits is the binary logarithm of the mean number of rows in a range, and of ranges in a broad range.
const rangeBits = 7

// rankOf returns the highest level at which a row with this key begins a range.
func rankOf(key []byte) int {
	sum := blake3.Sum256(key)
	return min(bits.TrailingZeros64(binary.BigEndian.Uint64(sum[:]))/rangeBits, levelBroad)
}

// recordKey returns the key under which a digest is stored. It is that of a group, or of the range that a row
// begins:
//
//	0x7f | level, 1 byte | key of the first row, or of the group, without its first byte
func recordKey(level int, key []byte) []byte {
	return append([]byte{recordPrefix, byte(level)}, key[1:]...)
}

// rowKeyOf returns the row's key in the key of a digest.
func rowKeyOf(record []byte) []byte { return append([]byte{rowkey.First}, record[2:]...) }

// recordEnd returns the end of the digest keys of a level, for rows before end; nil: no bound.
func recordEnd(level int, end []byte) []byte {
	if end == nil || end[0] > rowkey.First {
		return []byte{recordPrefix, byte(level + 1)}
	}
	return recordKey(level, end)
}

// Tree updates the digests of a store inside the transactions that change rows.
type Tree struct {
	kv.Writer
	Hash Hash // of the rows of the group that changes
}

// Change updates the digests after a row was added (was is zero), changed, or removed (is is zero).
//
// Cost: a few records, however large the table is. One in 1 << rangeBits added rows also costs two walks over
// as many rows.
func (t Tree) Change(key []byte, was, is Digest) {
	delta := is.sub(was)
	if delta == (Digest{}) {
		return
	}
	rank := rankOf(key)
	if rank >= levelRange && was.Rows < is.Rows {
		t.recount(key, was) // the digest must match the rows before it is split
	}
	t.bump(recordKey(levelGroup, rowkey.Group(key)), delta, false)
	for level := levelRange; level <= levelBroad; level++ {
		switch {
		case level > rank:
			t.bumpBefore(level, key, delta)
		case was.Rows == is.Rows:
			t.bump(recordKey(level, key), delta, true)
		case is.Rows > 0:
			t.begin(level, key, is)
		default:
			t.end(level, key, was)
		}
	}
}

// bump adds to a stored digest. An empty one is deleted, unless stays says that its range remains.
func (t Tree) bump(record []byte, delta Digest, stays bool) {
	d := decode(t.Get(record)).Add(delta)
	if d == (Digest{}) && !stays {
		t.Delete(record)
		return
	}
	t.Put(record, d.encode())
}

// bumpBefore adds to the digest of the range that contains a row without beginning at it, if there is one.
func (t Tree) bumpBefore(level int, key []byte, delta Digest) {
	if at := t.last(level, key, recordKey(level, key)); at != nil {
		t.bump(at, delta, true)
	}
}

// holder returns the key of the digest that covers a row at a level, nil if there is none.
func (t Tree) holder(level int, key []byte) []byte {
	return t.last(level, key, append(recordKey(level, key), 0))
}

// last returns the key of the last digest of a row's group and a level before end.
func (t Tree) last(level int, key, end []byte) (at []byte) {
	t.Descend(recordKey(level, rowkey.Group(key)), end, func(k, _ []byte) bool {
		at = bytes.Clone(k)
		return false
	})
	return at
}

// begin splits a range at a new row.
func (t Tree) begin(level int, key []byte, row Digest) {
	all := row
	from := append(bytes.Clone(key), 0)
	end := boundary(t, level, from, kv.PrefixEnd(rowkey.Group(key)))
	if level == levelRange {
		t.Ascend(from, end, func(k, stored []byte) bool {
			all = all.Add(t.Hash(k, stored))
			return true
		})
	} else {
		all = sum(t, level-1, key, end)
	}
	t.Put(recordKey(level, key), all.encode())
	t.bumpBefore(level, key, row.sub(all))
}

// end merges the range of a removed row into the one before.
func (t Tree) end(level int, key []byte, row Digest) {
	at := recordKey(level, key)
	rest := decode(t.Get(at)).sub(row)
	t.Delete(at)
	t.bumpBefore(level, key, rest)
}

// Recount corrects the digests that cover an unreadable row, and returns that of the row. They still counted
// its old content. Call it before the row is replaced or removed.
//
// Cost: a walk over a range; if it is before the first range, also over the digests of all broad ranges of
// the group.
func (t Tree) Recount(key, stored []byte) (was Digest) {
	if was = t.Hash(key, stored); was != (Digest{}) {
		t.recount(key, was)
	}
	return was
}

// recount corrects the digests that cover the row at key, after it or others of its range changed unnoticed
// on disk. own is the digest that counts for that row, whatever is stored now.
func (t Tree) recount(key []byte, own Digest) {
	group := rowkey.Group(key)
	end := kv.PrefixEnd(group)
	from, kept := group, decode(t.Get(recordKey(levelGroup, group)))
	if at := t.holder(levelRange, key); at != nil {
		from, kept = rowKeyOf(at), decode(t.Get(at))
	} else {
		broad := boundary(t, levelBroad, group, end)
		kept = kept.sub(sum(t, levelRange, group, broad)).sub(sum(t, levelBroad, broad, end))
	}
	is := own
	t.Ascend(from, boundary(t, levelRange, append(bytes.Clone(key), 0), end), func(k, stored []byte) bool {
		if !bytes.Equal(k, key) {
			is = is.Add(t.Hash(k, stored))
		}
		return true
	})
	delta := is.sub(kept)
	if delta == (Digest{}) {
		return
	}
	t.bump(recordKey(levelGroup, group), delta, false)
	for level := levelRange; level <= levelBroad; level++ {
		if at := t.holder(level, key); at != nil {
			t.bump(at, delta, true)
		}
	}
}

// boundary returns the first row key in [from, end) that begins a range, end if there is none.
func boundary(r kv.Reader, level int, from, end []byte) []byte {
	at := end
	r.Ascend(recordKey(level, from), recordEnd(level, end), func(k, _ []byte) bool {
		at = rowKeyOf(k)
		return false
	})
	return at
}

// sum adds up the digests of a level whose ranges begin in [from, end).
func sum(r kv.Reader, level int, from, end []byte) (all Digest) {
	r.Ascend(recordKey(level, from), recordEnd(level, end), func(_, v []byte) bool {
		all = all.Add(decode(v))
		return true
	})
	return all
}
