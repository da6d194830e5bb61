package replica

import (
	"encoding/binary"
	"fmt"

	"granary/core/lib/codec"
)

// FieldSelector selects a field of an encoded struct for PickSubset, by its integer CBOR key. If In is nil,
// the whole field is kept. Otherwise the field is a struct, and only its subfields listed in In are kept.
type FieldSelector struct {
	Key uint64
	In  []FieldSelector
}

// pickMax is the maximum number of fields that PickSubset keeps per struct. A larger count would not fit into
// the first byte of a CBOR map.
const pickMax = 23

// PickSubset appends to dst the encoding of a struct reduced to the fields in keep. encoded must have been produced
// by package codec. Provided that empty fields are omitted, the result is the same as decoding, clearing the
// other fields and encoding again, at a tenth of the cost. Summary hooks are built on it.
//
// Errors: ErrMalformedRow, in which case dst ends with an incomplete struct.
func PickSubset(dst, encoded []byte, keep []FieldSelector) ([]byte, error) {
	dst, rest, ok := pickStruct(dst, encoded, keep)
	if !ok || len(rest) > 0 {
		return dst, fmt.Errorf("pick %d fields from %d bytes: stopped %d bytes before the end: %w",
			len(keep), len(encoded), len(rest), ErrMalformedRow)
	}
	return dst, nil
}

// PickUint returns the unsigned integer at a path of field keys in an encoded struct. It returns 0 if the
// field is missing or has another type.
func PickUint(encoded []byte, path ...uint64) uint64 {
	if major, n, _, ok := cborHead(PickAt(encoded, path...)); ok && major == cborUint {
		return n
	}
	return 0
}

// PickAt returns the suffix of an encoded struct that starts with the value at a path of field keys, or nil
// if the field is missing.
func PickAt(encoded []byte, path ...uint64) []byte {
	for _, key := range path {
		major, n, rest, ok := cborHead(encoded)
		if !ok || major != cborMap {
			return nil
		}

		encoded = nil
		for ; ok && n > 0 && encoded == nil; n-- {
			var k, kind uint64
			if kind, k, rest, ok = cborHead(rest); !ok || kind != cborUint {
				return nil
			}
			if k == key {
				encoded = rest
				break
			}
			rest, ok = cborSkip(rest, codec.DepthMax)
		}
	}
	return encoded
}

// SplitFields sets fields[k] to the subslice of encoded that holds the struct field with key k. Keys beyond
// the length of fields are ignored.
//
// Errors: ErrMalformedRow.
func SplitFields(fields [][]byte, encoded []byte) error {
	major, n, rest, ok := cborHead(encoded)
	for ok = ok && major == cborMap; ok && n > 0; n-- {
		kind, key, value, isHead := cborHead(rest)
		rest, ok = cborSkip(value, codec.DepthMax)
		if ok = ok && isHead && kind == cborUint; ok && key < uint64(len(fields)) {
			fields[key] = value[:len(value)-len(rest)]
		}
	}
	if !ok {
		return fmt.Errorf("split %d bytes into fields: stopped %d bytes before the end: %w", len(encoded), len(rest),
			ErrMalformedRow)
	}
	return nil
}

// PickBytes is like PickUint, but for a byte string or a text string. The result aliases encoded.
func PickBytes(encoded []byte, path ...uint64) []byte {
	major, n, rest, ok := cborHead(PickAt(encoded, path...))
	if !ok || (major != cborBytes && major != cborText) || n > uint64(len(rest)) {
		return nil
	}
	return rest[:n:n]
}

// PickFirstElement returns the suffix of an encoded array that starts with its first element, or nil if the array is
// empty.
func PickFirstElement(encoded []byte) []byte {
	if major, n, rest, ok := cborHead(encoded); ok && major == cborArray && n > 0 {
		return rest
	}
	return nil
}

func pickStruct(dst, b []byte, keep []FieldSelector) (out, rest []byte, ok bool) {
	major, n, rest, ok := cborHead(b)
	if !ok || major != cborMap {
		return dst, b, false
	}

	// The number of kept fields is not known yet. The head is written as one byte and completed at the end,
	// which is why kept is limited.
	at, kept := len(dst), 0
	dst = append(dst, cborMap<<5)
	for ; n > 0; n-- {
		entry := rest
		var kind, key uint64
		if kind, key, rest, ok = cborHead(rest); !ok || kind != cborUint {
			return dst, entry, false
		}

		f := findField(keep, key)
		if f != nil && f.In != nil {
			dst = append(dst, entry[:len(entry)-len(rest)]...)
			dst, rest, ok = pickStruct(dst, rest, f.In)
		} else if rest, ok = cborSkip(rest, codec.DepthMax); ok && f != nil {
			dst = append(dst, entry[:len(entry)-len(rest)]...)
		}

		if f != nil {
			kept++
		}
		if !ok || kept > pickMax {
			return dst, rest, false
		}
	}
	dst[at] |= byte(kept)
	return dst, rest, true
}

func findField(keep []FieldSelector, key uint64) *FieldSelector {
	for i := range keep {
		if keep[i].Key == key {
			return &keep[i]
		}
	}
	return nil
}

// Major types of CBOR, RFC 8949 section 3.1.
const (
	cborUint  = 0
	cborBytes = 2
	cborText  = 3
	cborArray = 4
	cborMap   = 5
	cborTag   = 6
)

// cborHead parses the head of a CBOR data item and returns its major type and its argument (a value, length
// or count). It rejects indefinite lengths.
func cborHead(b []byte) (major, n uint64, rest []byte, ok bool) {
	if len(b) == 0 {
		return 0, 0, b, false
	}
	const shortMax = 23 // largest argument that fits into the initial byte
	major = uint64(b[0] >> 5)
	info := b[0] & 0x1f
	rest = b[1:]
	if info <= shortMax {
		return major, uint64(info), rest, true
	}

	w := 1 << (info - shortMax - 1) // width of the argument in bytes
	if w > 8 || len(rest) < w {
		return 0, 0, b, false
	}

	switch w {
	case 1:
		n = uint64(rest[0])
	case 2:
		n = uint64(binary.BigEndian.Uint16(rest))
	case 4:
		n = uint64(binary.BigEndian.Uint32(rest))
	default:
		n = binary.BigEndian.Uint64(rest)
	}
	return major, n, rest[w:], true
}

// cborLen maps the initial byte of a CBOR item to the item's total length, for numbers and short strings,
// which make up most fields of a row. It is 0 for all other items.
var cborLen = func() (lengths [256]uint8) {
	for first := range lengths {
		item := [9]byte{byte(first)}
		major, n, rest, ok := cborHead(item[:])
		switch head := uint8(len(item) - len(rest)); {
		case !ok || major == cborArray || major == cborMap || major == cborTag:
		case major != cborBytes && major != cborText:
			lengths[first] = head
		case head == 1:
			lengths[first] = head + uint8(n)
		}
	}
	return lengths
}()

// cborSkip skips one CBOR item that is nested at most depth levels deep.
func cborSkip(b []byte, depth int) (rest []byte, ok bool) {
	// Most items have a length that follows from their first byte.
	if len(b) > 0 && depth >= 0 {
		if n := int(cborLen[b[0]]); 0 < n && n <= len(b) {
			return b[n:], true
		}
	}

	major, n, rest, ok := cborHead(b)
	if !ok || depth < 0 {
		return b, false
	}

	switch major {
	case cborBytes, cborText:
		if n > uint64(len(rest)) {
			return b, false
		}
		return rest[n:], true
	case cborTag:
		return b, false
	case cborArray, cborMap:
		if n > uint64(len(rest)) {
			return b, false
		}
		items := n
		if major == cborMap {
			items = 2 * n
		}
		for ; items > 0 && ok; items-- {
			rest, ok = cborSkip(rest, depth-1)
		}
	}
	return rest, ok
}
