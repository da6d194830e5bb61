package rpc

import "granary/core/rt"

// bufs has buffers with a capacity of payloadMax bytes: full data frames and batches.
type bufs struct{ free rt.Pool }

func (b bufs) get() []byte { return rt.Reuse[[payloadMax]byte](b.free)[:0] }

// put takes a buffer back. Others than those of get are left to the garbage collector.
func (b bufs) put(p []byte) {
	if cap(p) == payloadMax {
		b.free.Put((*[payloadMax]byte)(p[:payloadMax]))
	}
}
