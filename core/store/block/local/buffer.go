package local

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/lib/erasure"
	"granary/core/lib/limit"
	"granary/core/rt"
)

// Limits on block size and buffer memory. The buffer pools are separate so that the holder of a buffer never
// waits for another buffer of the same pool, which could deadlock; see DESIGN.md.
const (
	// SizeMax is the maximum size of a block, in bytes before compression.
	SizeMax = 1 << 20
	// checkingMax is the number of stored blocks that a node verifies concurrently.
	checkingMax = 4
	// reencodingMax is the number of blocks that trims and repairs cut into fragments at a time.
	reencodingMax = 2
	// BufferTimeout is how long a request waits for a buffer before it fails as overloaded.
	BufferTimeout = 20 * time.Second
	// stragglerGrace is how long writes to the remaining replicas may continue after a block reached its
	// quorum, while another request is waiting for a buffer. stragglerCheckInterval is the interval between
	// checks of such writes.
	stragglerGrace         = 2 * time.Second
	stragglerCheckInterval = 10 * time.Millisecond
)

// TrailerLen is the length of the trailer that identifies a stored block's encoding.
const TrailerLen = 1

const (
	// blockMemory is large enough for the stored form of any block, and for its k data fragments.
	blockMemory = SizeMax + erasure.DataMax*(erasure.TrailerLen+1)
	// fragmentMemory is large enough for all fragments of a block, of which there are at most 2k.
	fragmentMemory = 2 * blockMemory
)

// freeList recycles memory of one size.
type freeList struct {
	pool rt.Pool
	size int
}

func newFreeList(env rt.Env, size int) freeList { return freeList{env.NewPool(), size} }

func (l freeList) get() []byte {
	if mem, ok := l.pool.Get().(*[]byte); ok {
		return *mem
	}
	return make([]byte, l.size)
}

func (l freeList) put(mem []byte) { l.pool.Put(&mem) }

// Buffer is reference-counted, pooled memory for one block. It starts with one reference, and every holder
// must call Release exactly once.
type Buffer struct {
	// Data is the block's content. Callers may append to it up to SizeMax bytes if IsFullSize is true.
	Data   []byte
	mem    []byte
	pool   *BufferPool
	client limit.Client
	refs   atomic.Int32
	shared *SharedContent // if not nil, it replaces mem, and Data is read-only

	isAbandoned atomic.Bool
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

// Abandon keeps the buffer's memory from being reused, because an operation that cannot be cancelled is still reading
// it. The caller must hold a reference. After the last Release, the pool allocates new memory in its place.
func (b *Buffer) Abandon() { b.isAbandoned.Store(true) }

// MarkStraggler records that b is now held only by background writes to replicas beyond the write quorum, so
// that these writes can be cancelled if other requests need the memory.
func (b *Buffer) MarkStraggler(cancel func(), unresponsive func() bool) {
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

// BufferPool hands out a bounded number of buffers. Among waiting requests, it first serves the client that
// holds the fewest.
type BufferPool struct {
	env        rt.Env
	name       string
	timeout    time.Duration // longest wait for a buffer
	lock       rt.Locker
	limit      *limit.Semaphore
	free       freeList    // shared with other pools
	onRelease  func()      // if not nil, runs after a buffer has been returned
	isDiskSlow func() bool // may be nil
	stragglers []*stragglingWrite
	waiting    int  // number of requests waiting for a buffer
	watching   bool // watchStragglers is running

	severalTurn *rt.Mutex // held by AcquireSeveral
}

func newBufferPool(env rt.Env, free freeList, name string, size int64) *BufferPool {
	return &BufferPool{
		env:         env,
		name:        name,
		timeout:     BufferTimeout,
		lock:        env.NewLock(),
		limit:       limit.NewSemaphore(env, size),
		free:        free,
		severalTurn: rt.NewMutex(env),
	}
}

// TryAcquire returns a buffer if one is free, else nil.
func (p *BufferPool) TryAcquire(ctx context.Context) *Buffer {
	c := limit.ClientFrom(ctx)
	if !p.limit.TryAcquire(c) {
		return nil
	}
	return p.newBuffer(c)
}

// Acquire waits up to p.timeout for a buffer, and then fails with limit.ErrOverloaded. While it waits, slow
// background writes that hold buffers are cancelled. It waits twice if a disk is slow, which is long enough for that
// disk to spin up or to go offline.
func (p *BufferPool) Acquire(ctx context.Context) (*Buffer, error) {
	if b := p.TryAcquire(ctx); b != nil {
		return b, nil
	}
	c := limit.ClientFrom(ctx)
	p.env.Sometimes("waited for a block buffer", true)
	p.env.Count("block_buffer_waits_total", 1, "pool", p.name)
	p.addWaiting(1)
	defer p.addWaiting(-1)

	wait, cancel := p.env.WithTimeout(ctx, p.timeout)
	defer cancel()
	err := p.limit.Acquire(wait, c)
	if err != nil && ctx.Err() == nil && p.isDiskSlow != nil && p.isDiskSlow() {
		again, cancel := p.env.WithTimeout(ctx, p.timeout)
		defer cancel()
		err = p.limit.Acquire(again, c)
	}
	switch {
	case err == nil:
		return p.newBuffer(c), nil
	case ctx.Err() != nil:
		return nil, ctx.Err()
	}
	return nil, fmt.Errorf("no block buffer became available in the %s pool within %v: %w", p.name, p.timeout,
		limit.ErrOverloaded)
}

// AcquireSeveral is like Acquire for n buffers, which must not exceed the size of the pool. It returns all or none.
// Its callers take turns, because they could otherwise share out the pool and each wait for the rest.
func (p *BufferPool) AcquireSeveral(ctx context.Context, n int) ([]*Buffer, error) {
	if err := p.severalTurn.Lock(ctx); err != nil {
		return nil, err
	}
	defer p.severalTurn.Unlock()

	buffers := make([]*Buffer, 0, n)
	for range n {
		b, err := p.Acquire(ctx)
		if err != nil {
			for _, b := range buffers {
				b.Release()
			}
			return nil, err
		}
		buffers = append(buffers, b)
	}
	return buffers, nil
}

// addWaiting adjusts the number of waiting requests by n. The first waiter starts watchStragglers.
func (p *BufferPool) addWaiting(n int) {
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
func (p *BufferPool) watchStragglers(ctx context.Context) error {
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
func (p *BufferPool) cancelIfOverdue(l *stragglingWrite) {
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
		p.env.Count("block_slow_replicas_total", 1)
		l.cancel()
	}
}

func (p *BufferPool) newBuffer(c limit.Client) *Buffer {
	b := &Buffer{pool: p, client: c}
	b.refs.Store(1)
	b.mem = p.free.get()[:0]
	b.Data = b.mem
	return b
}

func (p *BufferPool) release(b *Buffer) {
	p.lock.Lock()
	if b.shared != nil {
		b.shared.Release()
	} else if !b.isAbandoned.Load() {
		p.free.put(b.mem[:cap(b.mem)])
	}
	b.Data, b.mem = nil, nil
	b.shared = nil
	p.stragglers = slices.DeleteFunc(p.stragglers, func(l *stragglingWrite) bool { return l.buffer == b })
	p.lock.Unlock()
	p.limit.Release(b.client, 1)
	if p.onRelease != nil {
		p.onRelease()
	}
}

// Scratch returns the buffer's memory as an empty slice with its full capacity. Writing to it overwrites Data.
func (b *Buffer) Scratch() []byte { return b.mem }

// Account returns the semaphore and the client that the buffer is charged to.
func (b *Buffer) Account() (*limit.Semaphore, limit.Client) { return b.pool.limit, b.client }

// WithTimeout replaces BufferTimeout for a pool that is not in use yet, and returns the pool.
func (p *BufferPool) WithTimeout(d time.Duration) *BufferPool {
	p.timeout = d
	return p
}

// InUse returns the number of buffers that have not been released.
func (p *BufferPool) InUse() int64 { return p.limit.UnitsInUse() }

// Memory is the source of a node's buffer pools, which share its free lists. All pools must be created before the
// node starts.
type Memory struct {
	env               rt.Env
	blocks, fragments freeList
	pools             []*BufferPool
	isDiskSlow        func() bool // MultiDisk.IsSlow, or nil
}

// NewMemory returns a Memory without pools.
func NewMemory(env rt.Env) *Memory {
	return &Memory{env: env, blocks: newFreeList(env, blockMemory), fragments: newFreeList(env, fragmentMemory)}
}

// NewPool returns a pool of size buffers, each for one block. name appears in metrics and errors.
func (m *Memory) NewPool(name string, size int64) *BufferPool { return m.addPool(m.blocks, name, size) }

// NewFragmentPool is like NewPool, but each buffer holds all fragments of a block.
func (m *Memory) NewFragmentPool(name string, size int64) *BufferPool {
	return m.addPool(m.fragments, name, size)
}

func (m *Memory) addPool(free freeList, name string, size int64) *BufferPool {
	p := newBufferPool(m.env, free, name, size)
	p.isDiskSlow = m.isDiskSlow
	m.pools = append(m.pools, p)
	return p
}

// InUse returns the number of buffers that have not been released, across all pools.
func (m *Memory) InUse() (n int64) {
	for _, p := range m.pools {
		n += p.InUse()
	}
	return n
}
