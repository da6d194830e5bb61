package replica

import "unicode/utf8"

// Cursor reads an encoded row without reflection, for TableDef.View. Once it has met anything unexpected, it has
// failed, and returns only zero values.
type Cursor struct {
	rest   []byte
	failed bool
}

// NewCursor returns a cursor at the start of an encoding.
func NewCursor(encoded []byte) Cursor { return Cursor{rest: encoded} }

// Fail makes the cursor fail, for example at an unknown key.
func (c *Cursor) Fail() { c.rest, c.failed = nil, true }

// IsDone reports whether the whole encoding has been read without a failure.
func (c *Cursor) IsDone() bool { return !c.failed && len(c.rest) == 0 }

// readHead returns the argument of an item, which must have the given major type.
func (c *Cursor) readHead(want uint64) uint64 {
	major, n, rest, ok := cborHead(c.rest)
	isTooLong := want != cborUint && n > uint64(len(rest)) // every element takes at least one byte
	if !ok || major != want || isTooLong {
		c.Fail()
		return 0
	}
	c.rest = rest
	return n
}

// Fields yields the keys of a struct, which must ascend. The caller reads each value.
func (c *Cursor) Fields(yield func(key uint64) bool) {
	for n, last := c.readHead(cborMap), uint64(0); n > 0; n-- {
		key := c.Uint()
		if key <= last {
			c.Fail()
		}
		if c.failed || !yield(key) {
			return
		}
		last = key
	}
}

// cursorArrayMax bounds the memory that a caller allocates for an array before it has read the elements.
const cursorArrayMax = 1024

// ArrayLen reads the length of an array, which must be from 1 to 1,024. The caller reads the elements.
func (c *Cursor) ArrayLen() int {
	n := c.readHead(cborArray)
	if n == 0 || n > cursorArrayMax {
		c.Fail()
		return 0
	}
	return int(n)
}

// Uint reads an unsigned integer.
func (c *Cursor) Uint() uint64 { return c.readHead(cborUint) }

// True reads a boolean that is omitted when it is false.
func (c *Cursor) True() bool {
	const itemTrue = 0xf5
	if len(c.rest) == 0 || c.rest[0] != itemTrue {
		c.Fail()
		return false
	}
	c.rest = c.rest[1:]
	return true
}

func (c *Cursor) readString(major uint64) []byte {
	n := c.readHead(major)
	value := c.rest[:n:n]
	c.rest = c.rest[n:]
	return value
}

// Bytes reads a byte string. The result aliases the encoding.
func (c *Cursor) Bytes() []byte { return c.readString(cborBytes) }

// Fill reads a byte string that has exactly the length of array.
func (c *Cursor) Fill(array []byte) {
	value := c.Bytes()
	if len(value) != len(array) {
		c.Fail()
	}
	copy(array, value)
}

// Text reads a text string.
func (c *Cursor) Text() string {
	value := c.readString(cborText)
	if !utf8.Valid(value) {
		c.Fail()
	}
	return string(value)
}
