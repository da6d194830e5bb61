package replica

import (
	"encoding/binary"
	"fmt"

	"granary/core/lib/codec"
)

// Field names a field of an encoded struct, by its integer key, that Pick keeps. In nil keeps the whole
// field. Else the field is a struct, and Pick keeps the fields of In.
type Field struct {
	Key uint64
	In  []Field
}

// pickMax is the most fields of one struct that Pick keeps: more would not fit into the first byte of the
// encoding.
const pickMax = 23

// Pick appends to dst the encoding of a struct with only the fields that keep names. encoded must come from
// package codec. The result is that of decoding, clearing the other fields and encoding, if empty fields are
// omitted. A Def.Summary is made of it, at a tenth of the cost.
//
// Errors: ErrMalformedRow; dst then has an incomplete struct at its end.
func Pick(dst, encoded []byte, keep []Field) ([]byte, error) {
	dst, rest, ok := pick(dst, encoded, keep)
	if !ok || len(rest) > 0 {
		return dst, fmt.Errorf("pick %d fields of %d bytes, stopped %d before the end: %w",
			len(keep), len(encoded), len(rest), ErrMalformedRow)
	}
	return dst, nil
}

// PickUint returns the unsigned integer in an encoded struct at a path of fields. It returns 0 if there is
// none, or a value of another type.
func PickUint(encoded []byte, path ...uint64) uint64 {
	if major, n, _, ok := cborHead(PickAt(encoded, path...)); ok && major == cborUint {
		return n
	}
	return 0
}

// PickAt returns an encoded struct from the value at a path of fields on, nil if there is none.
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

// PickFields sets fields[k] to the encoding of field k of an encoded struct, as a slice of it. It ignores
// greater keys.
//
// Errors: ErrMalformedRow.
func PickFields(fields [][]byte, encoded []byte) error {
	major, n, rest, ok := cborHead(encoded)
	for ok = ok && major == cborMap; ok && n > 0; n-- {
		kind, key, value, isHead := cborHead(rest)
		rest, ok = cborSkip(value, codec.DepthMax)
		if ok = ok && isHead && kind == cborUint; ok && key < uint64(len(fields)) {
			fields[key] = value[:len(value)-len(rest)]
		}
	}
	if !ok {
		return fmt.Errorf("fields of %d bytes, stopped %d before the end: %w", len(encoded), len(rest),
			ErrMalformedRow)
	}
	return nil
}

// PickBytes is PickUint for bytes or text. It returns a slice of encoded.
func PickBytes(encoded []byte, path ...uint64) []byte {
	major, n, rest, ok := cborHead(PickAt(encoded, path...))
	if !ok || major != cborBytes && major != cborText || n > uint64(len(rest)) {
		return nil
	}
	return rest[:n:n]
}

// PickFirst returns an encoded list from its first element on, nil if it has none.
func PickFirst(encoded []byte) []byte {
	if major, n, rest, ok := cborHead(encoded); ok && major == cborArray && n > 0 {
		return rest
	}
	return nil
}

func pick(dst, b []byte, keep []Field) (out, rest []byte, ok bool) {
	major, n, rest, ok := cborHead(b)
	if !ok || major != cborMap {
		return dst, b, false
	}
	at, kept := len(dst), 0
	dst = append(dst, cborMap<<5)
	for ; n > 0; n-- {
		entry := rest
		var kind, key uint64
		if kind, key, rest, ok = cborHead(rest); !ok || kind != cborUint {
			return dst, entry, false
		}
		f := find(keep, key)
		if f != nil && f.In != nil {
			dst = append(dst, entry[:len(entry)-len(rest)]...)
			dst, rest, ok = pick(dst, rest, f.In)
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

func find(keep []Field, key uint64) *Field {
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

// cborHead reads the head of an item: its major type, and its number, length or count. It refuses indefinite
// lengths.
func cborHead(b []byte) (major, n uint64, rest []byte, ok bool) {
	if len(b) == 0 {
		return 0, 0, b, false
	}
	const shortMax = 23 // greatest number that the first byte itself holds
	major, info, rest := uint64(b[0]>>5), b[0]&0x1f, b[1:]
	if info <= shortMax {
		return major, uint64(info), rest, true
	}
	w := 1 << (info - shortMax - 1) // bytes of the number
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

// cborLen has the length of each item whose first byte tells it: numbers, and short bytes and texts. It has 0
// for others. Most fields of a row are such items.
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

// cborSkip skips one item that nests at most depth deep.
func cborSkip(b []byte, depth int) (rest []byte, ok bool) {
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
