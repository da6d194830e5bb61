package local

import (
	"cmp"
	"context"
	"fmt"
	"math/bits"

	"granary/core/lib/limit"
	"granary/core/rt"
)

const (
	// sizeUnit is the smallest size class of a SizedPool. Each further class doubles it, up to SizeMax.
	sizeUnit = 64 << 10
	// sizeSlack is added to the small classes, so that a trailer does not push content whose size is a power of two
	// into the next class.
	sizeSlack = 1 << 10
)

// SizedPool hands out buffers for blocks of a known size. It limits their total size rather than their number, and
// serves requests in FIFO order.
type SizedPool struct {
	env     rt.Env
	name    string
	bytes   *rt.Semaphore
	classes []*BufferPool // each is large enough to use all bytes by itself
}

// NewSizedPool returns a pool whose buffers have at most the given total size, not counting their trailers. The size
// must be at least SizeMax.
func (m *Memory) NewSizedPool(name string, bytes int64) *SizedPool {
	p := &SizedPool{env: m.env, name: name, bytes: rt.NewSemaphore(m.env, bytes)}
	for size := int64(sizeUnit); size <= SizeMax; size *= 2 {
		free := m.blocks
		if size < SizeMax {
			free = newFreeList(m.env, int(size)+sizeSlack)
		}
		class := m.addPool(free, name, bytes/size)
		class.onRelease = func() { p.bytes.Release(size) }
		p.classes = append(p.classes, class)
	}
	return p
}

// Acquire returns a buffer for a stored form of storedSize bytes, or for any block if storedSize is 0. It waits up to
// BufferTimeout, and then fails with limit.ErrOverloaded.
func (p *SizedPool) Acquire(ctx context.Context, storedSize int) (*Buffer, error) {
	class := len(p.classes) - 1
	if storedSize > 0 {
		class = min(class, bits.Len(uint(max(0, storedSize-sizeSlack-1)/sizeUnit)))
	}
	if size := int64(sizeUnit) << class; !p.bytes.TryAcquire(size) {
		wait, cancel := p.env.WithTimeout(ctx, BufferTimeout)
		defer cancel()
		if p.bytes.Acquire(wait, size) != nil {
			return nil, cmp.Or(ctx.Err(), fmt.Errorf("no block buffer became available in the %s pool within %v: %w",
				p.name, BufferTimeout, limit.ErrOverloaded))
		}
	}
	return p.classes[class].Acquire(ctx) // never waits
}

// IsFullSize reports whether the buffer can hold any block. Only a SizedPool has buffers that cannot.
func (b *Buffer) IsFullSize() bool { return cap(b.mem) > SizeMax }
