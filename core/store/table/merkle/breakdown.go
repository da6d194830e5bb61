package merkle

import (
	"bytes"

	"granary/core/lib/kv"
	"granary/core/store/table/rowkey"
)

// Breakdown holds the counters of object rows that tell the usage of current objects from that of old versions. Its
// values are included in other counters, and do not add to them.
//
// Digests from before feature level 3 lack it, so a store adds it in the background. Digests include the breakdown of
// only the rows before a cursor; see DESIGN.md, "Adding the breakdown".
type Breakdown struct {
	// Current is the size and the metadata of the version rows of current objects.
	Current int64 `cbor:"1,keyasint,omitempty"`
	// Markers is the metadata of the object rows that hold a delete marker.
	Markers int64 `cbor:"2,keyasint,omitempty"`
}

func (b Breakdown) add(o Breakdown) Breakdown {
	return Breakdown{b.Current + o.Current, b.Markers + o.Markers}
}

func (b Breakdown) sub(o Breakdown) Breakdown {
	return Breakdown{b.Current - o.Current, b.Markers - o.Markers}
}

var (
	// keyBreakdownCursor is the key of the record that holds the cursor. It is absent until ExtendBreakdown is called.
	keyBreakdownCursor = []byte{recordPrefix, 0, 1}
	// endOfRows is the first key after all rows, and the final value of the cursor.
	endOfRows = []byte{rowkey.First + 1}
)

func loadBreakdownCursor(r kv.Reader) []byte { return bytes.Clone(r.Get(keyBreakdownCursor)) }

// maskBreakdown returns the digest that a row contributes to a tree with this cursor.
func maskBreakdown(cursor, key []byte, d Digest) Digest {
	if bytes.Compare(key, cursor) >= 0 {
		d.Usage.Breakdown = Breakdown{}
	}
	return d
}

// withCursor returns a function that applies maskBreakdown to the results of f.
func (f RowHashFunc) withCursor(cursor []byte) RowHashFunc {
	return func(key, stored []byte) Digest { return maskBreakdown(cursor, key, f(key, stored)) }
}

// hashAsStored returns the function that computes the rows' contributions to the stored digests.
func (t Tree) hashAsStored() RowHashFunc { return t.Hash.withCursor(loadBreakdownCursor(t)) }

// HasBreakdown reports whether the digests include the breakdown of all rows before end.
func (v View) HasBreakdown(end []byte) bool {
	cursor := v.Get(keyBreakdownCursor)
	return cursor != nil && bytes.Compare(end, cursor) <= 0
}

// ExtendBreakdown adds the breakdown of the next rows of a table to the digests, and reports whether it has reached the
// end of the store. The rows of other tables must have no breakdown.
//
// Cost: about budget rows and digests, rounded up to whole ranges.
func (t Tree) ExtendBreakdown(table uint8, budget int) (done bool) {
	cursor := loadBreakdownCursor(t)
	if bytes.Equal(cursor, endOfRows) {
		return true
	}
	if cursor == nil {
		cursor = []byte{rowkey.First}
	}

	for ; budget > 0 && !bytes.Equal(cursor, endOfRows); budget-- {
		group := nextRangeStart(t, levelGroup, cursor[:min(len(cursor), rowkey.GroupLen)], endOfRows)
		switch {
		case bytes.Equal(group, endOfRows):
			cursor = endOfRows
		case rowkey.Table(group) != table:
			cursor = kv.PrefixEnd(group)
		default:
			key := group
			if bytes.Compare(cursor, group) > 0 {
				key = cursor
			}
			cursor = endOfRange(t, key)
			budget -= t.recountBreakdown(key, t.Hash)
		}
	}
	t.Put(keyBreakdownCursor, cursor)
	return bytes.Equal(cursor, endOfRows)
}

// CorrectBreakdown recounts the breakdown of the range around a row that was repaired without RecountCorruptRow. The
// row may have been unreadable when ExtendBreakdown passed it.
//
// Cost: a scan of one range.
func (t Tree) CorrectBreakdown(key []byte) { t.recountBreakdown(key, t.hashAsStored()) }

// recountBreakdown sets the breakdown of the range around a key to that of its rows, and returns their number. It keeps
// the other parts of the digests, which the repair of a corrupt row may need.
func (t Tree) recountBreakdown(key []byte, hash RowHashFunc) (rows int) {
	from, recorded := recordedRange(t, key)
	actual := sumRows(t, hash, from, endOfRange(t, key))
	t.addToCoveringDigests(key, Digest{Usage: Usage{Breakdown: actual.Usage.Breakdown.sub(recorded.Usage.Breakdown)}})
	return int(actual.Rows)
}
