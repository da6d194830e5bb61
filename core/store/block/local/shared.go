package local

import (
	"sync/atomic"

	"granary/core/rt"
)

// SharedContent is the read-only content of a block, which several buffers can hold without copying it. It is
// reference-counted, and safe for concurrent use.
//
// A buffer that holds it has no memory of its own, but still counts against its pool. The content therefore adds to a
// node's memory only while the holder of the reference from Buffer.Share keeps it.
type SharedContent struct {
	data, mem []byte
	free      freeList
	refs      atomic.Int32
}

// Release drops a reference. The last release recycles the memory.
func (c *SharedContent) Release() {
	switch n := c.refs.Add(-1); {
	case n == 0:
		c.free.put(c.mem[:cap(c.mem)])
	case n < 0:
		rt.Break("shared block content released %d times too often", -n)
	}
}

// Share makes the buffer's content read-only, and returns a reference to it that the caller must release. The caller
// must be the buffer's only holder, and the buffer must not be shared yet.
func (b *Buffer) Share() *SharedContent {
	b.shared = &SharedContent{data: b.Data, mem: b.mem, free: b.pool.free}
	b.shared.refs.Store(2) // the buffer's and the caller's
	b.mem = nil
	return b.shared
}

// Borrow makes c the read-only content of a buffer that has just been acquired. The caller keeps its reference to c.
func (b *Buffer) Borrow(c *SharedContent) {
	c.refs.Add(1)
	b.pool.free.put(b.mem[:cap(b.mem)])
	b.shared, b.mem = c, nil
	b.Data = c.data
}

// MakeWritable copies the buffer's content if it is shared, so that Data may be modified. The caller must be the
// buffer's only holder.
func (b *Buffer) MakeWritable() {
	if b.shared == nil {
		return
	}
	b.mem = b.pool.free.get()[:0]
	b.Data = append(b.mem, b.Data...)
	b.shared.Release()
	b.shared = nil
}
