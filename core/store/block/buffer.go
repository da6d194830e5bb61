package block

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/lib/limit"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// Limits of blocks and of their memory. The pools are separate so that no holder of a buffer waits for
// another buffer of the same pool; see DESIGN.md.
const (
	// SizeMax is the largest block, in bytes before compression.
	SizeMax = 1 << 20
	// writingMax and readingMax are how many blocks a node holds in memory for the requests that it
	// coordinates. inboundMax and servingMax are those for blocks that other nodes send and fetch.
	writingMax = 32
	readingMax = 64
	inboundMax = 24
	servingMax = 12
	// helpingMax is how many blocks it holds for other nodes' resync.
	helpingMax = 8
	// checkingMax is how many stored blocks a node verifies at once.
	checkingMax = 4
	// bufferWait is how long a request waits for a buffer before it is refused.
	bufferWait = 20 * time.Second
	// lagMin is how long calls to the last replicas may go on after a block's acknowledgement while another
	// request waits for its memory. lagCheck is the time between two checks of such calls.
	lagMin   = 2 * time.Second
	lagCheck = 10 * time.Millisecond
)

// trailer is the length of the byte after a stored block that tells its form.
const trailer = 1

// memory has room for the stored form of any block.
type memory [SizeMax + trailer]byte

// Buffer is the memory of one block, with a reference count. It is created with one holder.
type Buffer struct {
	// Data is the block's content; append to it up to SizeMax bytes.
	Data  []byte
	mem   []byte
	pool  *pool
	of    limit.Client
	count atomic.Int32
}

// laggard is a buffer that only calls hold which nobody waits for.
type laggard struct {
	buffer *Buffer
	since  time.Duration
	stop   func()      // cancels the calls
	stuck  func() bool // reports whether their nodes are silent
}

// Retain adds a holder.
func (b *Buffer) Retain() { b.count.Add(1) }

// Release removes a holder. The last one returns the memory to the pool.
func (b *Buffer) Release() {
	switch n := b.count.Add(-1); {
	case n == 0:
		b.pool.release(b)
	case n < 0:
		rt.Break("block buffer released %d times too often", -n)
	}
}

// lag makes b a laggard.
func (b *Buffer) lag(stop func(), stuck func() bool) {
	p := b.pool
	l := &laggard{b, p.env.Now(), stop, stuck}
	p.lock.Lock()
	held := b.count.Load() > 0
	if held {
		p.lagging = append(p.lagging, l)
	}
	wanted := held && p.waiting > 0
	p.lock.Unlock()
	if wanted {
		p.stopIfLate(l)
	}
}

// pool hands out a bounded number of buffers. While requests wait for one, the
// client that holds the fewest is served first.
type pool struct {
	env     rt.Env
	name    string
	lock    rt.Locker
	limit   *limit.Semaphore
	free    rt.Pool // of *memory, shared by all pools
	lagging []*laggard
	waiting int  // requests without a buffer
	watched bool // watch runs
}

func newPool(env rt.Env, free rt.Pool, name string, size int64) *pool {
	return &pool{env: env, name: name, lock: env.NewLock(), limit: limit.NewSemaphore(env, size), free: free}
}

// tryAcquire returns a buffer if one is free, else nil.
func (p *pool) tryAcquire(ctx context.Context) *Buffer {
	c := limit.Of(ctx)
	if !p.limit.TryAcquire(c) {
		return nil
	}
	return p.make(c)
}

// acquire waits for a buffer, at most for bufferWait. Meanwhile it cancels lagging calls.
func (p *pool) acquire(ctx context.Context) (*Buffer, error) {
	if b := p.tryAcquire(ctx); b != nil {
		return b, nil
	}
	c := limit.Of(ctx)
	p.env.Sometimes("waited for a block buffer", true)
	p.env.Count("block_buffer_waits_total", 1, "pool", p.name)
	p.addWaiting(1)
	defer p.addWaiting(-1)
	wait, cancel := p.env.WithTimeout(ctx, bufferWait)
	defer cancel()
	switch err := p.limit.Acquire(wait, c); {
	case err == nil:
		return p.make(c), nil
	case ctx.Err() != nil:
		return nil, ctx.Err()
	}
	return nil, fmt.Errorf("no memory for another block (%s) within %v: %w", p.name, bufferWait,
		rpc.ErrOverloaded)
}

// addWaiting counts the requests that wait. The first one starts watch.
func (p *pool) addWaiting(n int) {
	p.lock.Lock()
	p.waiting += n
	start := p.waiting > 0 && !p.watched
	p.watched = p.watched || start
	p.lock.Unlock()
	if start {
		rt.NewGroup(p.env, p.env.Background()).Go("watch laggards", p.watch)
	}
}

// watch checks the laggards for as long as requests wait.
func (p *pool) watch(ctx context.Context) error {
	for {
		p.lock.Lock()
		p.watched = p.waiting > 0
		wanted, all := p.watched, slices.Clone(p.lagging)
		p.lock.Unlock()
		if !wanted {
			return nil
		}
		for _, l := range all {
			p.stopIfLate(l)
		}
		if p.env.Sleep(ctx, lagCheck) != nil {
			return nil
		}
	}
}

// stopIfLate cancels the calls of a laggard if they have had lagMin, or are stuck.
func (p *pool) stopIfLate(l *laggard) {
	if p.env.Now()-l.since < lagMin && !l.stuck() {
		return
	}
	p.lock.Lock()
	i := slices.Index(p.lagging, l)
	if i >= 0 {
		p.lagging = slices.Delete(p.lagging, i, i+1)
	}
	p.lock.Unlock()
	if i >= 0 {
		p.env.Sometimes("lagging block write ended", true)
		p.env.Count("block_laggards_total", 1)
		l.stop()
	}
}

func (p *pool) make(c limit.Client) *Buffer {
	b := &Buffer{pool: p, of: c}
	b.count.Store(1)
	b.mem = rt.Reuse[memory](p.free)[:0]
	b.Data = b.mem
	return b
}

func (p *pool) release(b *Buffer) {
	p.lock.Lock()
	p.free.Put((*memory)(b.mem[:cap(b.mem)]))
	b.Data, b.mem = nil, nil
	p.lagging = slices.DeleteFunc(p.lagging, func(l *laggard) bool { return l.buffer == b })
	p.lock.Unlock()
	p.limit.Release(b.of, 1)
}
