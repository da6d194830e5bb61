package merkle

import (
	"bytes"
	"slices"

	"granary/core/lib/kv"
)

// A split or a recount of a range hashes its rows as the store returns them. If the disk fails to read one of them and
// later recovers, the range is miscounted: its digest has the right number of rows, but not their content.

// FindMiscountedRanges returns a key from each miscounted range that starts or has rows in [from, end). A range may be
// named twice. hash must return the zero Digest for an unreadable row.
//
// Cost: a scan of those ranges.
func FindMiscountedRanges(r kv.Reader, hash RowHashFunc, from, end []byte) (keys [][]byte) {
	// Every range begins with a row, except for the first of a group. That one keeps its error even after all its rows
	// have been removed, so only the group's digest leads to it.
	r.AscendKeys(recordKey(levelGroup, from), recordEnd(levelGroup, end), func(record []byte) bool {
		keys = append(keys, rowKeyOf(record))
		return true
	})
	keys = slices.DeleteFunc(keys, func(group []byte) bool { return computeCorrection(r, hash, group) == Digest{} })

	for bytes.Compare(from, end) < 0 {
		key := kv.FirstKey(r, from, end)
		if key == nil {
			break
		}
		if computeCorrection(r, hash, key) != (Digest{}) {
			keys = append(keys, key)
		}
		from = endOfRange(r, key)
	}
	return keys
}

// CorrectRange corrects the digests that cover a key if its range is miscounted. t.Hash must return the zero Digest for
// an unreadable row.
func (t Tree) CorrectRange(key []byte) {
	t.addToCoveringDigests(key, computeCorrection(t, t.Hash, key))
}

// computeCorrection returns the difference between the rows of the range around a key and its digest. It is zero if a
// row is unreadable or missing, because the digest is then the only evidence of that row.
func computeCorrection(r kv.Reader, hash RowHashFunc, key []byte) Digest {
	from, recorded := recordedRange(r, key)
	if recorded == (Digest{}) {
		return Digest{} // the range is empty, or its table is excluded from the tree
	}

	actual := sumRows(r, hash.withCursor(loadBreakdownCursor(r)), from, endOfRange(r, key))
	if actual.Rows != recorded.Rows {
		return Digest{}
	}
	return actual.sub(recorded)
}
