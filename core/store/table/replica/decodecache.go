package replica

import (
	"bytes"
	"sync/atomic"
)

// decodeCacheRows is the number of rows that a decodeCache holds. The largest rows, those of objects
// with 10,000 parts, take under 2 MB each.
const decodeCacheRows = 4

// decodeCache holds the rows that a table has decoded most recently. It is safe for concurrent use.
//
// One request decodes its row several times. An operation on a large row is also usually one of a long series: a client
// downloads an object in thousands of ranges, or a job visits each of its parts. Entries are identified by their whole
// encoding, so they can never be stale, and the cache has no effect on a simulation.
type decodeCache[T any] struct {
	entries [decodeCacheRows]atomic.Pointer[decodedRow[T]]
	added   atomic.Uint32
}

// decodedRow is an entry of a decodeCache. It is immutable.
type decodedRow[T any] struct {
	encoded []byte
	value   T
}

// find returns the cached value of an encoded row. The caller must not modify it.
func (c *decodeCache[T]) find(encoded []byte) (value T, ok bool) {
	for i := range c.entries {
		if entry := c.entries[i].Load(); entry != nil && bytes.Equal(entry.encoded, encoded) {
			return entry.value, true
		}
	}
	return value, false
}

// add replaces the oldest entry. It copies encoded, and takes ownership of value.
func (c *decodeCache[T]) add(encoded []byte, value T) {
	c.entries[c.added.Add(1)%decodeCacheRows].Store(&decodedRow[T]{bytes.Clone(encoded), value})
}
