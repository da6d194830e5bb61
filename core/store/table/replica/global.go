package replica

import (
	"bytes"
	"slices"

	"granary/core/lib/kv"
	"granary/core/store/table/merkle"
	"granary/core/store/table/rowkey"
)

// globalPK is the partition key of every global table, so all rows of such a table form one Merkle tree
// group.
var globalPK = []byte{0}

// GlobalPK returns the one-byte partition key shared by all global tables, which must set PKLen to 1.
func GlobalPK() []byte { return globalPK }

func globalRange(id TableID) rowkey.Range {
	lo, hi := NewReader(nil, globalPK).KeyBounds(id, nil, nil)
	return rowkey.Range{Lo: lo, Hi: hi}
}

func compareRanges(a, b rowkey.Range) int { return bytes.Compare(a.Lo, b.Lo) }

// GlobalRanges returns the key ranges of the global tables.
func (s *Store) GlobalRanges() []rowkey.Range { return slices.Clone(s.registry.global) }

// GlobalDigest returns the digest of all rows of the global tables.
func (s *Store) GlobalDigest(r kv.Reader) (all merkle.Digest) {
	for _, at := range s.registry.global {
		all = all.Add(s.MerkleView(r).GroupDigest(at.Lo))
	}
	return all
}

// GlobalTableDigest returns the digest of the rows of one global table.
func (s *Store) GlobalTableDigest(r kv.Reader, id TableID) merkle.Digest {
	return s.MerkleView(r).GroupDigest(globalRange(id).Lo)
}
