// Package merkle maintains a Merkle tree over the rows in a node's store, so that replicas can find the rows
// in which they differ by comparing a few digests (source: Dynamo).
//
// Every transaction that changes a row updates the tree with [Tree.UpdateRow], at the cost of a few records.
// Range boundaries depend only on the keys, so replicas with the same rows have the same tree regardless of
// insertion order.
//
// Rows for which the [RowHashFunc] function returns the zero Digest are excluded from the tree. A table must be
// either included or excluded as a whole.
//
// This package is not public API, and may change at any time.
package merkle

import (
	"bytes"
	"encoding/binary"
	"math/bits"

	"github.com/zeebo/blake3"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/table/rowkey"
)

// RowHashFunc returns the digest of a stored row as computed by DigestOfRow, or the zero Digest if the row's table is
// excluded from the tree.
type RowHashFunc func(key, stored []byte) Digest

// recordPrefix is the first byte of every digest key. Digests are node-local records and sort below all rows.
const recordPrefix = keyspace.MerkleNode

// The levels of the tree. Rows are level 0.
//
// A group consists of the rows of one table under one hash prefix. Within a group, a row starts a range if
// the hash of its key has enough trailing zero bits, and the range extends up to the next such row. Rows
// before the first range have no range record; only the group's digest covers them.
const (
	levelRange = 1 // ranges of about 1 << rangeBits rows
	levelBroad = 2 // broad ranges of about 1 << rangeBits ranges
	levelGroup = 3
)

// rangeBits is the binary logarithm of the mean number of rows in a range, and of ranges in a broad range.
const rangeBits = 7

// rangeLevelOf returns the highest level at which the row with this key starts a range, or 0 if it starts none.
func rangeLevelOf(key []byte) int {
	sum := blake3.Sum256(key)
	return min(bits.TrailingZeros64(binary.BigEndian.Uint64(sum[:]))/rangeBits, levelBroad)
}

// recordKey returns the key under which the digest of a group, or of the range that starts at a row, is
// stored:
//
//	0x7f | level, 1 byte | key of the first row, or of the group, without its first byte
func recordKey(level int, key []byte) []byte {
	return append([]byte{recordPrefix, byte(level)}, key[1:]...)
}

// rowKeyOf returns the row key embedded in a digest key. It is the inverse of recordKey.
func rowKeyOf(record []byte) []byte { return append([]byte{rowkey.First}, record[2:]...) }

// recordEnd returns the exclusive upper bound of a level's digest keys for rows before end. A nil end means
// no bound.
func recordEnd(level int, end []byte) []byte {
	if end == nil || end[0] > rowkey.First {
		return []byte{recordPrefix, byte(level + 1)}
	}
	return recordKey(level, end)
}

// Tree updates the Merkle digests of a store inside a transaction that changes rows.
type Tree struct {
	kv.Writer
	Hash RowHashFunc // hashes the rows of the group being changed
}

// UpdateRow updates the digests after a row was inserted (before is zero), updated, or removed (after is zero).
//
// Cost: a few records, independent of the table size. One in 1 << rangeBits inserted rows also costs two
// scans of about that many rows.
func (t Tree) UpdateRow(key []byte, before, after Digest) {
	if before.Usage.Breakdown != (Breakdown{}) || after.Usage.Breakdown != (Breakdown{}) {
		cursor := loadBreakdownCursor(t)
		before, after = maskBreakdown(cursor, key, before), maskBreakdown(cursor, key, after)
	}
	delta := after.sub(before)
	if delta == (Digest{}) {
		return
	}

	rank := rangeLevelOf(key)
	if rank >= levelRange && before.Rows < after.Rows {
		t.recountRange(key, before) // the range's digest must match its rows before the range is split
	}

	t.addDelta(recordKey(levelGroup, rowkey.GroupPrefix(key)), delta, false)
	for level := levelRange; level <= levelBroad; level++ {
		switch {
		case level > rank:
			t.addToPrecedingRange(level, key, delta)
		case before.Rows == after.Rows:
			t.addDelta(recordKey(level, key), delta, true)
		case after.Rows > 0:
			t.splitRange(level, key, after)
		default:
			t.mergeRange(level, key, before)
		}
	}
}

// addDelta adds delta to a stored digest. A digest that becomes zero is deleted unless keepEmpty is set.
func (t Tree) addDelta(record []byte, delta Digest, keepEmpty bool) {
	d := decode(t.Get(record)).Add(delta)
	if d == (Digest{}) && !keepEmpty {
		t.Delete(record)
		return
	}
	t.Put(record, d.encode())
}

// addToPrecedingRange adds delta to the digest of the last range that starts before key in the same group, if
// there is such a range.
func (t Tree) addToPrecedingRange(level int, key []byte, delta Digest) {
	if at := lastRecordBefore(t, level, key, recordKey(level, key)); at != nil {
		t.addDelta(at, delta, true)
	}
}

// coveringRecord returns the key of the digest that covers a row at a level, or nil if no range covers the
// row.
func coveringRecord(r kv.Reader, level int, key []byte) []byte {
	return lastRecordBefore(r, level, key, append(recordKey(level, key), 0))
}

// lastRecordBefore returns the greatest digest key below end at a level within the group of key, or nil.
func lastRecordBefore(r kv.Reader, level int, key, end []byte) (at []byte) {
	r.Descend(recordKey(level, rowkey.GroupPrefix(key)), end, func(k, _ []byte) bool {
		at = bytes.Clone(k)
		return false
	})
	return at
}

// splitRange starts a new range at an inserted row, moving the rows that follow it out of the preceding
// range.
func (t Tree) splitRange(level int, key []byte, row Digest) {
	all := row
	from := append(bytes.Clone(key), 0)
	end := nextRangeStart(t, level, from, kv.PrefixEnd(rowkey.GroupPrefix(key)))
	if level == levelRange {
		all = all.Add(sumRows(t, t.hashAsStored(), from, end))
	} else {
		all = sumDigests(t, level-1, key, end)
	}
	t.Put(recordKey(level, key), all.encode())
	t.addToPrecedingRange(level, key, row.sub(all))
}

// mergeRange merges the range that started at a removed row into the preceding range.
func (t Tree) mergeRange(level int, key []byte, row Digest) {
	at := recordKey(level, key)
	rest := decode(t.Get(at)).sub(row)
	t.Delete(at)
	t.addToPrecedingRange(level, key, rest)
}

// RecountCorruptRow corrects the digests that cover an unreadable row, which still reflect the row's lost content, and
// returns the row's current digest. It must be called before the row is replaced or removed.
//
// Cost: a scan of one range. For a row before the first range, also a scan of the digests of all broad ranges
// in the group.
func (t Tree) RecountCorruptRow(key, stored []byte) (was Digest) {
	was = t.hashAsStored()(key, stored)
	if was != (Digest{}) {
		t.recountRange(key, was)
	}
	return was
}

// recountRange corrects the digests that cover the row at key after rows in its range may have been silently
// corrupted on disk. The row itself is counted as own, regardless of its stored content.
func (t Tree) recountRange(key []byte, own Digest) {
	from, recorded := recordedRange(t, key)
	actual, hash := own, t.hashAsStored()
	t.Ascend(from, endOfRange(t, key), func(k, stored []byte) bool {
		if !bytes.Equal(k, key) {
			actual = actual.Add(hash(k, stored))
		}
		return true
	})
	t.addToCoveringDigests(key, actual.sub(recorded))
}

// endOfRange returns the exclusive upper bound of the smallest range around a key.
func endOfRange(r kv.Reader, key []byte) []byte {
	return nextRangeStart(r, levelRange, append(bytes.Clone(key), 0), kv.PrefixEnd(rowkey.GroupPrefix(key)))
}

// addToCoveringDigests adds delta to the digest that covers a key at each level.
func (t Tree) addToCoveringDigests(key []byte, delta Digest) {
	if delta == (Digest{}) {
		return
	}
	t.addDelta(recordKey(levelGroup, rowkey.GroupPrefix(key)), delta, false)
	for level := levelRange; level <= levelBroad; level++ {
		if at := coveringRecord(t, level, key); at != nil {
			t.addDelta(at, delta, true)
		}
	}
}

// recordedRange returns the start of the smallest range around a key, and its digest according to the stored
// digests alone. The rows before the first range of a group count as a range.
func recordedRange(r kv.Reader, key []byte) (from []byte, d Digest) {
	if at := coveringRecord(r, levelRange, key); at != nil {
		return rowKeyOf(at), decode(r.Get(at))
	}
	group := rowkey.GroupPrefix(key)
	end := kv.PrefixEnd(group)
	broad := nextRangeStart(r, levelBroad, group, end)
	d = decode(r.Get(recordKey(levelGroup, group)))
	return group, d.sub(sumDigests(r, levelRange, group, broad)).sub(sumDigests(r, levelBroad, broad, end))
}

// nextRangeStart returns the first row key in [from, end) that starts a range at a level, or end if there is
// none.
func nextRangeStart(r kv.Reader, level int, from, end []byte) []byte {
	at := end
	r.Ascend(recordKey(level, from), recordEnd(level, end), func(k, _ []byte) bool {
		at = rowKeyOf(k)
		return false
	})
	return at
}

// sumDigests adds up the digests of a level's ranges that start in [from, end).
func sumDigests(r kv.Reader, level int, from, end []byte) (all Digest) {
	r.Ascend(recordKey(level, from), recordEnd(level, end), func(_, v []byte) bool {
		all = all.Add(decode(v))
		return true
	})
	return all
}

// sumRows hashes the rows in [from, end), and returns the sum.
func sumRows(r kv.Reader, hash RowHashFunc, from, end []byte) (all Digest) {
	r.Ascend(from, end, func(k, stored []byte) bool {
		all = all.Add(hash(k, stored))
		return true
	})
	return all
}
