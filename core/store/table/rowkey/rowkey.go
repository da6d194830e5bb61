// Package rowkey has the keys under which a node's store keeps replicated rows:
//
//	0x80 | hash prefix, 2 bytes | table, 1 byte | partition key | sort key
//
// A node's own records share the store. Their keys begin with a lower byte.
package rowkey

import (
	"bytes"
	"math"

	"granary/core/layout"
)

const (
	// First is the first byte of the key of every row.
	First = 0x80
	// GroupLen is the length of a key up to the partition key. Rows with the same bytes there are a *group*:
	// those of one table under one hash prefix.
	GroupLen = 4
)

// Append appends the key of a row.
func Append(dst []byte, p layout.Prefix, table uint8, pk, sort []byte) []byte {
	dst = append(dst, First, byte(p>>8), byte(p), table)
	dst = append(dst, pk...)
	return append(dst, sort...)
}

// Prefix returns the hash prefix in a key of at least three bytes.
func Prefix(key []byte) layout.Prefix { return layout.Prefix(key[1])<<8 | layout.Prefix(key[2]) }

// Table returns the table in a key of at least GroupLen bytes.
func Table(key []byte) uint8 { return key[GroupLen-1] }

// Group returns the common start of all keys in a row's group.
func Group(key []byte) []byte { return key[:GroupLen] }

// Range is a range of keys, [Lo, Hi), in the order of the store.
type Range struct {
	Lo []byte `cbor:"1,keyasint"`
	Hi []byte `cbor:"2,keyasint"`
}

// Under returns the range of all rows with hash prefixes from first to last. It ends where that of the next
// prefix begins.
func Under(first, last layout.Prefix) Range {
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
		if last = Prefix(pad(r.Hi)); len(r.Hi) < GroupLen && last > first {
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

// Extend adds a range to ordered ones. It extends the last one if the two are adjacent.
func Extend(all []Range, next Range) []Range {
	if n := len(all); n > 0 && string(all[n-1].Hi) == string(next.Lo) {
		all[n-1].Hi = next.Hi
		return all
	}
	return append(all, next)
}
