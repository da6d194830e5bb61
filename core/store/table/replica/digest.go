package replica

import (
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/store/table/merkle"
	"granary/core/store/table/rowkey"
)

// digest is the merkle.Hash of rows of any table.
func (r *Registry) digest(key, stored []byte) merkle.Digest {
	if len(key) < rowkey.GroupLen {
		return merkle.Digest{}
	}
	s, err := r.Schema(ID(rowkey.Table(key)))
	if err != nil {
		return merkle.Digest{}
	}
	return s.digestOf(key, stored)
}

// digestOf implements Schema: the digest of a stored row. That of an unreadable row differs from all others.
func (t *Table[T]) digestOf(key, stored []byte) merkle.Digest {
	if t.def.Derived {
		return merkle.Digest{}
	}
	rec, err := codec.Load[record](stored, t.def.Kind)
	if err != nil {
		return merkle.OfRow(key, stored, true)
	}
	return t.digestOfRecord(key, rec)
}

// digestOfRecord is digestOf before the record is encoded.
func (t *Table[T]) digestOfRecord(key []byte, rec record) merkle.Digest {
	if t.def.Derived {
		return merkle.Digest{}
	}
	d := merkle.OfRow(key, rec.Row, rec.Lacks)
	if t.def.Usage != nil {
		d.Usage = t.def.Usage(key[min(len(key), rowkey.GroupLen+t.def.PKLen):], rec.Row)
	}
	return d
}

// rowOverhead approximates what the store needs for a row besides its sort key and value, in bytes.
const rowOverhead = 128

// RowCharge returns the number of bytes that quotas charge for a row with a sort key and an encoded value of
// these lengths.
func RowCharge(sortLen, valueLen int) int64 { return int64(rowOverhead + sortLen + valueLen) }

func (t *Table[T]) tree(tx *Tx) merkle.Tree { return merkle.Tree{Writer: tx.w, Hash: t.digestOf} }

const (
	// listMax is the most rows of a key range that is listed row by row. Some simulations use listMin.
	listMax = 256
	listMin = 4
)

// Digests reads the Merkle tree of the rows.
func (s *Store) Digests(r kv.Reader) merkle.View {
	view := merkle.View{Reader: r, Hash: s.registry.digest, ListMax: listMax}
	if s.env.Buggify("table: spans are split early", 0.5) {
		view.ListMax = listMin
	}
	return view
}

// LocalUsage returns the usage of the local rows of the partition key with sort in [start, end). A nil end
// means no upper bound. An unreadable row counts as before it became so, until it is repaired.
//
// Cost: at most some hundred rows and digests at each end, and a digest for every 16,000 rows between.
func (s *Store) LocalUsage(r *Reader, id ID, start, end []byte) merkle.Usage {
	lo, hi := r.Bounds(id, start, end)
	return s.Digests(r.kv).Digest(rowkey.Range{Lo: lo, Hi: hi}).Usage
}
