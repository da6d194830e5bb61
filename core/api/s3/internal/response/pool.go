package response

import "granary/core/rt"

const (
	// bufferSize is the size in bytes of the buffers for streaming object data and building listings.
	bufferSize = 256 << 10
	// pooledBufferSizeMax is the capacity of the largest buffer that is kept for reuse.
	pooledBufferSizeMax = 1 << 20
	// pooledBuffersMax is the maximum number of free buffers that are kept for reuse.
	pooledBuffersMax = 16
)

// BufferPool is a free list of byte slices. It is safe for concurrent use.
type BufferPool struct {
	lock rt.Locker
	list [][]byte
}

// NewBufferPool returns an empty pool.
func NewBufferPool(env rt.Env) *BufferPool { return &BufferPool{lock: env.NewLock()} }

// get returns an empty slice with a capacity of at least bufferSize.
func (p *BufferPool) get() []byte {
	p.lock.Lock()
	defer p.lock.Unlock()
	if n := len(p.list); n > 0 {
		b := p.list[n-1]
		p.list[n-1] = nil
		p.list = p.list[:n-1]
		return b
	}
	return make([]byte, 0, bufferSize)
}

// put returns a slice to the pool, unless the slice is too small or too large or the pool is full.
func (p *BufferPool) put(b []byte) {
	if cap(b) < bufferSize || cap(b) > pooledBufferSizeMax {
		return
	}
	p.lock.Lock()
	defer p.lock.Unlock()
	if len(p.list) < pooledBuffersMax {
		p.list = append(p.list, b[:0])
	}
}
