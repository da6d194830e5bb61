package block

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/lib/erasure"
	"granary/core/lib/limit"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// Limits on block size and buffer memory. The buffer pools are separate so that the holder of a buffer never
// waits for another buffer of the same pool, which could deadlock; see DESIGN.md.
const (
	// SizeMax is the maximum size of a block, in bytes before compression.
	SizeMax = 1 << 20
	// writingMax and readingMax are the numbers of buffers for the uploads and downloads that a node
	// coordinates. inboundMax and servingMax are the numbers of buffers for blocks that other nodes send and
	// fetch.
	writingMax = 32
	readingMax = 64
	inboundMax = 24
	servingMax = 12
	// resyncServingMax is the number of buffers for blocks that other nodes fetch for resync.
	resyncServingMax = 8
	// checkingMax is the number of stored blocks that a node verifies concurrently.
	checkingMax = 4
	// cuttingMax is the number of blocks that a coordinator sends as fragments at a time. recuttingMax is the
	// number that trims and repairs cut at a time.
	cuttingMax   = 16
	recuttingMax = 2
	// assemblingMax limits the fragments that the downloads of a node fetch at a time, not counting hedged
	// requests. The buffers for fragments are bounded by this and by the holders of other buffers, so gatheringMax
	// is only a backstop.
	assemblingMax = 64
	gatheringMax  = 256
	// bufferTimeout is how long a request waits for a buffer before it fails as overloaded.
	bufferTimeout = 20 * time.Second
	// servingTimeout replaces bufferTimeout for blocks that other nodes fetch. An uplink of 5 Mbit/s needs
	// 20 s to drain that pool once.
	servingTimeout = 45 * time.Second
	// stragglerGrace is how long writes to the remaining replicas may continue after a block reached its
	// quorum, while another request is waiting for a buffer. stragglerCheckInterval is the interval between
	// checks of such writes.
	stragglerGrace         = 2 * time.Second
	stragglerCheckInterval = 10 * time.Millisecond
)

// trailerLen is the length of the trailer that identifies a stored block's encoding.
const trailerLen = 1

// blockMemory is large enough for the stored form of any block, and for its k data fragments.
type blockMemory [SizeMax + erasure.DataMax*(erasure.TrailerLen+1)]byte

// fragmentMemory is large enough for all fragments of a block, of which there are at most 2k.
type fragmentMemory [2 * len(blockMemory{})]byte

// freeList recycles memory of one size.
type freeList struct {
	get func() []byte
	put func([]byte)
}

func newBlockFreeList(env rt.Env) freeList {
	pool := env.NewPool()
	return freeList{get: func() []byte { return rt.Reuse[blockMemory](pool)[:] },
		put: func(mem []byte) { pool.Put((*blockMemory)(mem)) }}
}

func newFragmentFreeList(env rt.Env) freeList {
	pool := env.NewPool()
	return freeList{get: func() []byte { return rt.Reuse[fragmentMemory](pool)[:] },
		put: func(mem []byte) { pool.Put((*fragmentMemory)(mem)) }}
}

// Buffer is reference-counted, pooled memory for one block. It starts with one reference, and every holder
// must call Release exactly once.
type Buffer struct {
	// Data is the block's content. Callers may append to it up to SizeMax bytes.
	Data   []byte
	mem    []byte
	pool   *bufferPool
	client limit.Client
	refs   atomic.Int32
}

// stragglingWrite is a buffer held only by background writes to the replicas beyond a block's write quorum.
type stragglingWrite struct {
	buffer       *Buffer
	since        time.Duration
	cancel       func()      // cancels the background writes
	unresponsive func() bool // reports whether all remaining replicas are unresponsive
}

// Retain adds a reference to the buffer.
func (b *Buffer) Retain() { b.refs.Add(1) }

// Release drops a reference. The last release returns the memory to its pool.
func (b *Buffer) Release() {
	switch n := b.refs.Add(-1); {
	case n == 0:
		b.pool.release(b)
	case n < 0:
		rt.Break("block buffer released %d times too often", -n)
	}
}

// markStraggler records that b is now held only by background writes to replicas beyond the write quorum, so
// that these writes can be cancelled if other requests need the memory.
func (b *Buffer) markStraggler(cancel func(), unresponsive func() bool) {
	p := b.pool
	l := &stragglingWrite{b, p.env.Now(), cancel, unresponsive}
	p.lock.Lock()
	held := b.refs.Load() > 0
	if held {
		p.stragglers = append(p.stragglers, l)
	}
	wanted := held && p.waiting > 0
	p.lock.Unlock()
	if wanted {
		p.cancelIfOverdue(l)
	}
}

// bufferPool hands out a bounded number of buffers. Among waiting requests, it first serves the client that
// holds the fewest.
type bufferPool struct {
	env        rt.Env
	name       string
	timeout    time.Duration // longest wait for a buffer
	lock       rt.Locker
	limit      *limit.Semaphore
	free       freeList // shared with other pools
	stragglers []*stragglingWrite
	waiting    int  // number of requests waiting for a buffer
	watching   bool // watchStragglers is running
}

func newBufferPool(env rt.Env, free freeList, name string, size int64) *bufferPool {
	return &bufferPool{env: env, name: name, timeout: bufferTimeout, lock: env.NewLock(),
		limit: limit.NewSemaphore(env, size), free: free}
}

// tryAcquire returns a buffer if one is free, else nil.
func (p *bufferPool) tryAcquire(ctx context.Context) *Buffer {
	c := limit.ClientFrom(ctx)
	if !p.limit.TryAcquire(c) {
		return nil
	}
	return p.newBuffer(c)
}

// acquire waits up to p.timeout for a buffer, and then fails with rpc.ErrOverloaded. While it waits, slow
// background writes that hold buffers are cancelled.
func (p *bufferPool) acquire(ctx context.Context) (*Buffer, error) {
	if b := p.tryAcquire(ctx); b != nil {
		return b, nil
	}
	c := limit.ClientFrom(ctx)
	p.env.Sometimes("waited for a block buffer", true)
	p.env.Count("block_buffer_waits_total", 1, "pool", p.name)
	p.addWaiting(1)
	defer p.addWaiting(-1)
	wait, cancel := p.env.WithTimeout(ctx, p.timeout)
	defer cancel()
	switch err := p.limit.Acquire(wait, c); {
	case err == nil:
		return p.newBuffer(c), nil
	case ctx.Err() != nil:
		return nil, ctx.Err()
	}
	return nil, fmt.Errorf("no block buffer became available in the %s pool within %v: %w", p.name, p.timeout,
		rpc.ErrOverloaded)
}

// addWaiting adjusts the number of waiting requests by n. The first waiter starts watchStragglers.
func (p *bufferPool) addWaiting(n int) {
	p.lock.Lock()
	p.waiting += n
	start := p.waiting > 0 && !p.watching
	p.watching = p.watching || start
	p.lock.Unlock()
	if start {
		rt.NewGroup(p.env, p.env.Background()).Go("watch laggards", p.watchStragglers)
	}
}

// watchStragglers periodically cancels slow background writes to free their buffers, for as long as any
// request is waiting for a buffer.
func (p *bufferPool) watchStragglers(ctx context.Context) error {
	for {
		p.lock.Lock()
		p.watching = p.waiting > 0
		wanted, all := p.watching, slices.Clone(p.stragglers)
		p.lock.Unlock()
		if !wanted {
			return nil
		}
		for _, l := range all {
			p.cancelIfOverdue(l)
		}
		if p.env.Sleep(ctx, stragglerCheckInterval) != nil {
			return nil
		}
	}
}

// cancelIfOverdue cancels the background writes of a block if it reached its quorum stragglerGrace ago, or if
// the remaining replicas are unresponsive.
func (p *bufferPool) cancelIfOverdue(l *stragglingWrite) {
	if p.env.Now()-l.since < stragglerGrace && !l.unresponsive() {
		return
	}
	p.lock.Lock()
	i := slices.Index(p.stragglers, l)
	if i >= 0 {
		p.stragglers = slices.Delete(p.stragglers, i, i+1)
	}
	p.lock.Unlock()
	if i >= 0 {
		p.env.Sometimes("lagging block write ended", true)
		p.env.Count("block_laggards_total", 1)
		l.cancel()
	}
}

func (p *bufferPool) newBuffer(c limit.Client) *Buffer {
	b := &Buffer{pool: p, client: c}
	b.refs.Store(1)
	b.mem = p.free.get()[:0]
	b.Data = b.mem
	return b
}

func (p *bufferPool) release(b *Buffer) {
	p.lock.Lock()
	p.free.put(b.mem[:cap(b.mem)])
	b.Data, b.mem = nil, nil
	p.stragglers = slices.DeleteFunc(p.stragglers, func(l *stragglingWrite) bool { return l.buffer == b })
	p.lock.Unlock()
	p.limit.Release(b.client, 1)
}
