package merkle

import (
	"bytes"

	"granary/core/lib/kv"
)

// A split or a recount of a range hashes its rows as the store returns them. If the disk fails to read one of them and
// later recovers, the range is miscounted: its digest has the right number of rows, but not their content.

// FindMiscountedRanges returns the key of one row from each miscounted range that has rows in [from, end). hash must
// return the zero Digest for an unreadable row.
//
// Cost: a scan of those ranges.
func FindMiscountedRanges(r kv.Reader, hash RowHashFunc, from, end []byte) (keys [][]byte) {
	for bytes.Compare(from, end) < 0 {
		var key []byte
		r.AscendKeys(from, end, func(k []byte) bool {
			key = bytes.Clone(k)
			return false
		})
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
	if recorded.Rows == 0 {
		return Digest{} // the table is excluded from the tree
	}

	hash = hash.withCursor(loadBreakdownCursor(r))
	var actual Digest
	r.Ascend(from, endOfRange(r, key), func(k, stored []byte) bool {
		actual = actual.Add(hash(k, stored))
		return true
	})
	if actual.Rows != recorded.Rows {
		return Digest{}
	}
	return actual.sub(recorded)
}
