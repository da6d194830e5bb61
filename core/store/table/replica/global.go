package replica

import (
	"bytes"
	"slices"

	"granary/core/lib/kv"
	"granary/core/store/table/merkle"
	"granary/core/store/table/rowkey"
)

// globalPK is the partition key of every global table. So the rows of such a table are one group.
var globalPK = []byte{0}

// GlobalPK is the one-byte partition key of all global tables. Their Defs have PKLen 1.
func GlobalPK() []byte { return globalPK }

func globalRange(id ID) rowkey.Range {
	lo, hi := NewReader(nil, globalPK).Bounds(id, nil, nil)
	return rowkey.Range{Lo: lo, Hi: hi}
}

func compareRanges(a, b rowkey.Range) int { return bytes.Compare(a.Lo, b.Lo) }

// GlobalRanges returns the key ranges of the global tables.
func (s *Store) GlobalRanges() []rowkey.Range { return slices.Clone(s.registry.global) }

// GlobalDigest returns the digest of all rows of the global tables.
func (s *Store) GlobalDigest(r kv.Reader) (all merkle.Digest) {
	for _, at := range s.registry.global {
		all = all.Add(s.Digests(r).Group(at.Lo))
	}
	return all
}
