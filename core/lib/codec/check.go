package codec

import (
	"fmt"
	"reflect"

	"github.com/fxamacker/cbor/v2"
)

// Check verifies that an encoding has only the keys, enum values, types and array lengths of T, without decoding
// it. Code that reads fields directly from an encoding must call it first. Unlike Unmarshal, it does not look for
// invalid text, duplicate keys or integers that overflow their field.
//
// Errors: ErrUnsupported, ErrMalformed.
// Cost: one pass over the item heads. It allocates only for a type that has its own UnmarshalCBOR and is not a
// Wrapper.
func Check[T any](data []byte) error {
	c := shapeChecker{data: data}
	return c.checkAll(shapeOf(reflect.TypeFor[T]()))
}

// shapeChecker compares an encoding with a shape. The CBOR library can reject unknown keys too, but it has no
// notion of enums, pads or truncates arrays of the wrong length, and cannot check a value without decoding it.
//
// Its methods take the offset of an item and return the offset of the next, or -1 after setting err.
type shapeChecker struct {
	data []byte
	// decoded is set if the value has been decoded, so that every UnmarshalCBOR has already checked its part.
	decoded bool
	// envelope allows unknown keys in the outermost struct.
	envelope bool
	err      error
}

func (c *shapeChecker) checkAll(s *shape) error {
	if end := c.checkItem(s, 0, 0); 0 <= end && end < len(c.data) {
		c.fail(s, ErrMalformed, "%d trailing bytes", len(c.data)-end)
	}
	return c.err
}

func (c *shapeChecker) fail(s *shape, kind error, format string, args ...any) int {
	err := &Error{Op: "decode", Subject: s.typ.String(), Kind: kind, Cause: fmt.Errorf(format, args...)}
	if kind == ErrUnsupported {
		err.Hint = upgradeHint
	}
	c.err = err
	return -1
}

func (c *shapeChecker) checkItem(s *shape, at, depth int) int {
	if at >= len(c.data) || depth > DepthMax {
		return c.fail(s, ErrMalformed, "truncated or nested too deeply at byte %d", at)
	}

	first := c.data[at]
	major := first >> 5
	arg := uint64(first & 31)
	size := 1

	// A null or a value with its own decoder may have a major type that the shape does not list.
	if s.majors&(1<<major) == 0 {
		switch {
		case first == itemNull && s.nullable:
			return at + 1
		case s.custom:
			return c.checkCustom(s, at, depth)
		}
		return c.fail(s, ErrMalformed, "unexpected item %#x at byte %d", first, at)
	}

	// The input is untrusted, so make sure that the argument's 1, 2, 4 or 8 bytes are present before reading
	// them.
	if arg >= argInline {
		if arg > argInline+3 || at+1<<(arg-argInline) >= len(c.data) {
			return c.fail(s, ErrMalformed, "invalid item head at byte %d", at)
		}
		_, arg, size = parseItemHead(c.data[at:])
	}

	switch at += size; {
	case major < majorBytes || major == majorSimple:
		if s.known != nil && (arg >= uint64(len(s.known)) || !s.known[arg]) {
			return c.fail(s, ErrUnsupported, "unknown value %d", arg)
		}
		return at
	case arg > uint64(len(c.data)-at): // every element takes at least one byte
		return c.fail(s, ErrMalformed, "length %d at byte %d exceeds the input", arg, at)
	case s.length >= 0 && int(arg) != s.length:
		return c.fail(s, ErrMalformed, "length %d, want %d", arg, s.length)
	case major == majorMap:
		return c.checkPairs(s, at, int(arg), depth+1)
	case major == majorArray:
		return c.checkElements(s, at, int(arg), depth+1)
	case major == majorBytes && s.elem.known != nil: // a list of enum values is encoded as a byte string
		for _, v := range c.data[at : at+int(arg)] {
			if !s.elem.known[v] {
				return c.fail(s.elem, ErrUnsupported, "unknown value %d", v)
			}
		}
	}
	return at + int(arg)
}

// checkElements checks the n elements of an array, slice or tuple.
func (c *shapeChecker) checkElements(s *shape, at, n, depth int) int {
	for i := 0; i < n && at >= 0; i++ {
		elem := s.elem
		if elem == nil {
			elem = s.numbered[i]
		}
		at = c.checkItem(elem, at, depth)
	}
	return at
}

// checkPairs checks the n keys and values of a map or struct.
func (c *shapeChecker) checkPairs(s *shape, at, n, depth int) int {
	for ; n > 0 && at >= 0; n-- {
		value := s.elem
		switch {
		case s.key != nil:
			at = c.checkItem(s.key, at, depth)
		case at < len(c.data) && int(c.data[at]) < min(argInline, len(s.numbered)) && s.numbered[c.data[at]] != nil:
			value, at = s.numbered[c.data[at]], at+1 // nearly all keys are a single byte
		default:
			value, at = c.findField(s, at, depth)
		}
		if at >= 0 {
			at = c.checkItem(value, at, depth)
		}
	}
	return at
}

// findField reads a key of a struct, and returns the shape and the offset of its value.
func (c *shapeChecker) findField(s *shape, at, depth int) (field *shape, next int) {
	next = c.checkItem(anyShape, at, depth)
	if next < 0 {
		return nil, next
	}
	major, key, size := parseItemHead(c.data[at:])
	if major == majorText {
		field = s.named[string(c.data[at+size:next])]
	} else if major == majorUint && key < uint64(len(s.numbered)) {
		field = s.numbered[key]
	}

	switch {
	case field != nil:
		return field, next
	case c.envelope && depth == 1:
		return anyShape, next
	case major == majorUint:
		return nil, c.fail(s, ErrUnsupported, "unknown key %d", key)
	}
	return nil, c.fail(s, ErrUnsupported, "unknown key %.40q", string(c.data[at+size:next]))
}

// checkCustom checks a value of a type that has its own UnmarshalCBOR.
func (c *shapeChecker) checkCustom(s *shape, at, depth int) int {
	if s.elem != nil {
		return c.checkItem(s.elem, at, depth)
	}
	next := c.checkItem(anyShape, at, depth)
	if next >= 0 && !c.decoded {
		if err := reflect.New(s.typ).Interface().(cbor.Unmarshaler).UnmarshalCBOR(c.data[at:next]); err != nil {
			return c.fail(s, ErrMalformed, "%w", err)
		}
	}
	return next
}
