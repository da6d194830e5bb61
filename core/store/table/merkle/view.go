package merkle

import (
	"bytes"

	"granary/core/lib/kv"
	"granary/core/store/table/rowkey"
)

// View provides read access to the Merkle digests and the rows that they cover.
type View struct {
	kv.Reader
	Hash RowHashFunc // hashes rows of any table
	// ListMax is the row count up to which Split leaves a key range undivided, to be compared row by row.
	ListMax int64
}

// groupSpan is the part of a key range that lies within one group, the rows of one table under one hash
// prefix.
type groupSpan struct {
	rowkey.Range
	end []byte // end of the whole group
}

// Digest returns the digest of a key range. Its breakdown is meaningful only if HasBreakdown(at.Hi).
//
// Cost: one record for every group in it, and a few hundred records for each end that lies between two rows of a
// group.
func (v View) Digest(at rowkey.Range) (all Digest) {
	type edge struct {
		groupSpan
		group Digest
	}

	var edges []edge
	v.eachGroup(at, func(g groupSpan, d Digest) bool {
		if len(g.Lo) == rowkey.GroupLen && bytes.Equal(g.Hi, g.end) {
			all = all.Add(d)
		} else {
			edges = append(edges, edge{g, d})
		}
		return true
	})

	for _, g := range edges {
		// The range of a global table is narrower than its group, but has all of the group's rows.
		if g.group.Rows > v.ListMax && kv.FirstKey(v, rowkey.GroupPrefix(g.Lo), g.Lo) == nil &&
			kv.FirstKey(v, g.Hi, g.end) == nil {
			all = all.Add(g.group)
		} else {
			all = all.Add(v.sumWithinGroup(levelBroad, g.Lo, g.Hi, g.end))
		}
	}
	return all
}

// RecordedRange returns the fingerprint of the smallest range around a key. It reads no rows, so a damaged row
// counts with the content that was written, unless the range has been recounted since.
func (v View) RecordedRange(key []byte) Fingerprint {
	_, d := recordedRange(v.Reader, key)
	return d.Fingerprint()
}

// eachGroup calls f for each group that overlaps a key range, in order, passing the overlap and the digest of
// the whole group.
func (v View) eachGroup(at rowkey.Range, f func(groupSpan, Digest) bool) {
	lo := at.Lo[:min(len(at.Lo), rowkey.GroupLen)]
	v.Ascend(recordKey(levelGroup, lo), recordEnd(levelGroup, at.Hi), func(k, stored []byte) bool {
		start := rowKeyOf(k)
		end := kv.PrefixEnd(start)
		g := groupSpan{rowkey.Range{Lo: start, Hi: end}, end}
		if bytes.Compare(g.Lo, at.Lo) < 0 {
			g.Lo = at.Lo
		}
		if bytes.Compare(at.Hi, g.Hi) < 0 {
			g.Hi = at.Hi
		}
		return f(g, decode(stored))
	})
}

// AscendGroups calls f for each group in order, with the common prefix of its row keys, which f may keep.
//
// Cost: one record for every group.
func (v View) AscendGroups(f func(start []byte, d Digest)) {
	v.eachGroup(rowkey.Range{Lo: []byte{rowkey.First}, Hi: []byte{rowkey.First + 1}}, func(g groupSpan, d Digest) bool {
		if len(g.Lo) == rowkey.GroupLen { // Check reports a record with a damaged key
			f(g.Lo, d)
		}
		return true
	})
}

// sumWithinGroup returns the digest of the rows in [lo, hi) of the group that ends at end. It uses stored
// digests of the given level and below.
func (v View) sumWithinGroup(level int, lo, hi, end []byte) (all Digest) {
	if level == 0 {
		return sumRows(v, v.Hash, lo, hi)
	}

	first := nextRangeStart(v, level, lo, hi)
	all = v.sumWithinGroup(level-1, lo, first, end)
	var last []byte
	var d Digest
	v.Ascend(recordKey(level, first), recordEnd(level, hi), func(k, stored []byte) bool {
		all = all.Add(d)
		last, d = rowKeyOf(k), decode(stored)
		return true
	})

	switch {
	case last == nil:
		return all
	case bytes.Equal(nextRangeStart(v, level, hi, end), hi):
		return all.Add(d)
	}
	return all.Add(v.sumWithinGroup(level-1, last, hi, end))
}

// splitMax is the maximum number of subranges into which Split divides a key range.
const splitMax = 256

// Split divides a key range that contains the given number of rows, and returns the start keys of all
// subranges except the first. It returns nil if the range should be compared row by row.
func (v View) Split(at rowkey.Range, rows int64) [][]byte {
	if rows <= v.ListMax {
		return nil
	}
	var only groupSpan
	n := 0
	v.eachGroup(at, func(g groupSpan, _ Digest) bool {
		only = g
		n++
		return true
	})

	switch {
	case n == 0:
		return nil
	case n > 1:
		return v.splitPoints(levelGroup, at.Lo, at.Hi, n)
	}

	level, n := levelRange, v.countDigests(levelRange, only.Lo, only.Hi, splitMax+1)
	if n > splitMax {
		if broad := v.countDigests(levelBroad, only.Lo, only.Hi, splitMax+1); broad > splitMax/32 {
			level = levelBroad
		}
		n = v.countDigests(level, only.Lo, only.Hi, 0)
	}
	return v.splitPoints(level, only.Lo, only.Hi, n)
}

// countDigests counts the digests of a level that start in [lo, hi). It stops at max, unless max is 0.
func (v View) countDigests(level int, lo, hi []byte, max int) (n int) {
	v.Ascend(recordKey(level, lo), recordEnd(level, hi), func(_, _ []byte) bool {
		n++
		return n != max
	})
	return n
}

// splitPoints returns up to splitMax evenly spaced start keys from the n ranges of a level in (lo, hi).
func (v View) splitPoints(level int, lo, hi []byte, n int) (starts [][]byte) {
	stride, i := (n+splitMax-1)/splitMax, 0
	v.Ascend(recordKey(level, lo), recordEnd(level, hi), func(k, _ []byte) bool {
		if start := rowKeyOf(k); i%stride == 0 && bytes.Compare(start, lo) > 0 {
			starts = append(starts, start)
		}
		i++
		return true
	})
	return starts
}

// Leaf is the key of a row and the first 64 bits of the row's hash.
type Leaf struct {
	Key []byte
	Sum uint64
}

// ListLeaves returns up to max rows of a key range, in order. next is the key of the first omitted row, or nil if
// the list is complete.
func (v View) ListLeaves(at rowkey.Range, max int) (rows []Leaf, next []byte) {
	var groups []groupSpan
	v.eachGroup(at, func(g groupSpan, _ Digest) bool {
		groups = append(groups, g)
		return len(groups) <= max+1 // one row more than fits, although the first group may have none in the range
	})

	for _, g := range groups {
		v.Ascend(g.Lo, g.Hi, func(k, stored []byte) bool {
			d := v.Hash(k, stored)
			if d.Rows == 0 { // unknown table
				return false
			}
			if len(rows) == max {
				next = bytes.Clone(k)
				return false
			}
			rows = append(rows, Leaf{bytes.Clone(k), d.Sum[0]})
			return true
		})
		if next != nil {
			break
		}
	}
	return rows, next
}

// RowHash returns the first 64 bits of a row's hash, or 0 if the row is missing.
func (v View) RowHash(key []byte) uint64 {
	if stored := v.Get(key); stored != nil {
		return v.Hash(key, stored).Sum[0]
	}
	return 0
}

// GroupDigest returns the digest of all rows that have the same table and hash prefix as key.
//
// Cost: one record.
func (v View) GroupDigest(key []byte) Digest {
	return decode(v.Get(recordKey(levelGroup, rowkey.GroupPrefix(key))))
}
