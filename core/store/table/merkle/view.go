package merkle

import (
	"bytes"

	"granary/core/lib/kv"
	"granary/core/store/table/rowkey"
)

// View reads digests and the rows that they cover.
type View struct {
	kv.Reader
	Hash Hash // of rows of any table
	// ListMax is the most rows of a key range that Split leaves whole, to be listed row by row.
	ListMax int64
}

// cutOut is the part of a group that lies in a key range.
type cutOut struct {
	rowkey.Range
	end []byte // of the group
}

// Digest returns the digest of a key range.
//
// Cost: one record for every group in it, and a few hundred records for each end that lies inside a group.
func (v View) Digest(at rowkey.Range) (all Digest) {
	var edges []cutOut
	v.groups(at, func(g cutOut, d Digest) bool {
		if len(g.Lo) == rowkey.GroupLen && bytes.Equal(g.Hi, g.end) {
			all = all.Add(d)
		} else {
			edges = append(edges, g)
		}
		return true
	})
	for _, g := range edges {
		all = all.Add(v.inside(levelBroad, g.Lo, g.Hi, g.end))
	}
	return all
}

// groups calls f for the groups in a key range, in order. f gets the part of the group in the range, and the
// digest of the whole group.
func (v View) groups(at rowkey.Range, f func(cutOut, Digest) bool) {
	lo := at.Lo[:min(len(at.Lo), rowkey.GroupLen)]
	v.Ascend(recordKey(levelGroup, lo), recordEnd(levelGroup, at.Hi), func(k, stored []byte) bool {
		start := rowKeyOf(k)
		end := kv.PrefixEnd(start)
		g := cutOut{rowkey.Range{Lo: start, Hi: end}, end}
		if bytes.Compare(g.Lo, at.Lo) < 0 {
			g.Lo = at.Lo
		}
		if bytes.Compare(at.Hi, g.Hi) < 0 {
			g.Hi = at.Hi
		}
		return f(g, decode(stored))
	})
}

// inside adds up the rows in [lo, hi) of a group that ends at end. It uses the digests of a level and of
// those below.
func (v View) inside(level int, lo, hi, end []byte) (all Digest) {
	if level == 0 {
		v.Ascend(lo, hi, func(k, stored []byte) bool {
			all = all.Add(v.Hash(k, stored))
			return true
		})
		return all
	}
	first := boundary(v, level, lo, hi)
	all = v.inside(level-1, lo, first, end)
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
	case bytes.Equal(boundary(v, level, hi, end), hi):
		return all.Add(d)
	}
	return all.Add(v.inside(level-1, last, hi, end))
}

// splitMax is into how many subranges Split divides a key range.
const splitMax = 256

// Split returns the first keys of the subranges of a key range, without that of the first one. rows is how
// many rows the range has. It returns nil if the range should be listed.
func (v View) Split(at rowkey.Range, rows int64) [][]byte {
	if rows <= v.ListMax {
		return nil
	}
	var only cutOut
	n := 0
	v.groups(at, func(g cutOut, _ Digest) bool {
		only = g
		n++
		return true
	})
	switch {
	case n == 0:
		return nil
	case n > 1:
		return v.starts(levelGroup, at.Lo, at.Hi, n)
	}
	level, n := levelRange, v.count(levelRange, only.Lo, only.Hi, splitMax+1)
	if n > splitMax {
		if broad := v.count(levelBroad, only.Lo, only.Hi, splitMax+1); broad > splitMax/32 {
			level = levelBroad
		}
		n = v.count(level, only.Lo, only.Hi, 0)
	}
	return v.starts(level, only.Lo, only.Hi, n)
}

// count counts the digests of a level that begin in [lo, hi), up to max unless that is 0.
func (v View) count(level int, lo, hi []byte, max int) (n int) {
	v.Ascend(recordKey(level, lo), recordEnd(level, hi), func(_, _ []byte) bool {
		n++
		return n != max
	})
	return n
}

// starts returns the first keys of ranges of a level in (lo, hi): at most splitMax of n, evenly spread.
func (v View) starts(level int, lo, hi []byte, n int) (starts [][]byte) {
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

// Leaf is the key of a row and the beginning of its digest.
type Leaf struct {
	Key []byte
	Sum uint64
}

// List returns up to max rows of a key range, in order. next is the key of the first one left out, nil if
// there is none.
func (v View) List(at rowkey.Range, max int) (rows []Leaf, next []byte) {
	var groups []cutOut
	v.groups(at, func(g cutOut, _ Digest) bool {
		groups = append(groups, g)
		return len(groups) <= max
	})
	for _, g := range groups {
		v.Ascend(g.Lo, g.Hi, func(k, stored []byte) bool {
			d := v.Hash(k, stored)
			if d.Rows == 0 { // an unknown table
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

// Sum returns the beginning of the digest of a row, 0 if the row is not here.
func (v View) Sum(key []byte) uint64 {
	if stored := v.Get(key); stored != nil {
		return v.Hash(key, stored).Sum[0]
	}
	return 0
}

// Group returns the digest of all rows in the group of a key.
//
// Cost: one record.
func (v View) Group(key []byte) Digest {
	return decode(v.Get(recordKey(levelGroup, rowkey.Group(key))))
}
