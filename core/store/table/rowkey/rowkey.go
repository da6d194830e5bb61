// Package rowkey defines the local keys under which a node's kv store holds replicated rows:
//
//	0x80 | hash prefix, 2 bytes | table, 1 byte | partition key | sort key
//
// Node-local records share the store, and use keys that start with a lower byte.
//
// This package is not public API, and may change at any time.
package rowkey

import (
	"bytes"
	"math"

	"granary/core/layout"
	"granary/core/lib/kv/keyspace"
)

const (
	// First is the first byte of every row key.
	First = keyspace.Row
	// GroupLen is the offset of the partition key within a row key. Rows that share these leading bytes form
	// a group: the rows of one table under one hash prefix.
	GroupLen = 4
)

// Append appends the local key of a row to dst.
func Append(dst []byte, p layout.Prefix, table uint8, pk, sort []byte) []byte {
	dst = append(dst, First, byte(p>>8), byte(p), table)
	dst = append(dst, pk...)
	return append(dst, sort...)
}

// Prefix returns the hash prefix of a row key, which must be at least three bytes long.
func Prefix(key []byte) layout.Prefix { return layout.Prefix(key[1])<<8 | layout.Prefix(key[2]) }

// Table returns the table ID of a row key, which must be at least GroupLen bytes long.
func Table(key []byte) uint8 { return key[GroupLen-1] }

// GroupPrefix returns the leading bytes of key, which all rows of the same table and hash prefix share.
func GroupPrefix(key []byte) []byte { return key[:GroupLen] }

// Range is the half-open range [Lo, Hi) of local keys.
type Range struct {
	Lo []byte `cbor:"1,keyasint"`
	Hi []byte `cbor:"2,keyasint"`
}

// RangeOfPrefixes returns the key range of all rows with hash prefixes from first to last. The ranges of adjacent
// prefixes are contiguous.
func RangeOfPrefixes(first, last layout.Prefix) Range {
	lo := []byte{First, byte(first >> 8), byte(first)}
	if last == math.MaxUint16 {
		return Range{lo, []byte{First + 1}}
	}
	return Range{lo, []byte{First, byte((last + 1) >> 8), byte(last + 1)}}
}

// Prefixes returns the first and the last hash prefix of a range.
func (r Range) Prefixes() (first, last layout.Prefix) {
	pad := func(key []byte) []byte { return append(bytes.Clone(key), 0, 0) }
	first, last = Prefix(pad(r.Lo)), math.MaxUint16
	if len(r.Hi) > 0 && r.Hi[0] == First {
		last = Prefix(pad(r.Hi))
		if len(r.Hi) < GroupLen && last > first {
			last--
		}
	}
	return first, last
}

// SplitAt returns the subranges into which the given keys split a range.
func (r Range) SplitAt(starts [][]byte) (all []Range) {
	lo := r.Lo
	for _, start := range starts {
		all = append(all, Range{lo, start})
		lo = start
	}
	return append(all, Range{lo, r.Hi})
}

// AppendRange appends next to a sorted list of ranges, coalescing it with the last range if the two are adjacent.
func AppendRange(all []Range, next Range) []Range {
	if n := len(all); n > 0 && string(all[n-1].Hi) == string(next.Lo) {
		all[n-1].Hi = next.Hi
		return all
	}
	return append(all, next)
}
