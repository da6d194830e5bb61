package rpc

import "granary/core/rt"

// bufferPool recycles buffers with a capacity of payloadMax bytes, used for full data frames and write
// batches.
type bufferPool struct{ free rt.Pool }

func (b bufferPool) get() []byte { return rt.Reuse[[payloadMax]byte](b.free)[:0] }

// put returns a buffer to the pool. Buffers of any other capacity are left to the garbage collector.
func (b bufferPool) put(p []byte) {
	if cap(p) == payloadMax {
		b.free.Put((*[payloadMax]byte)(p[:payloadMax]))
	}
}
