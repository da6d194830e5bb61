package local

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"granary/core/lib/hlc"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/limit"
	"granary/core/lib/stall"
	"granary/core/rt"
	"granary/core/store/space"
	"granary/core/store/table/replica"
)

// Config holds the dependencies and settings of a Store. The fields from RemoveDelay on are optional.
type Config struct {
	Env    rt.Env
	KV     kv.Store
	Clock  *hlc.Clock
	Disk   Disk
	Tables *replica.Store
	Rows   *RefTable
	Layout Layout
	Jobs   Jobs
	// RemoveDelay is how long a block is kept after its last reference is deleted. An upload of the same
	// content within that time reuses the file. Zero means ten minutes.
	RemoveDelay time.Duration
	// TrimDelay is how long the copies of an erasure-coded block are kept before they are replaced by fragments,
	// and the interval between attempts. Zero means RemoveDelay.
	TrimDelay time.Duration
	// CodedSizeMin is the stored size, in bytes, below which a block is never erasure coded. Zero means 128 KiB.
	CodedSizeMin int
	// Compress enables zstd compression. Blocks that do not compress well are stored uncompressed.
	Compress bool
	// Space admits blocks, and is told their total size.
	Space *space.Admission
	// IsMetadataHung, if not nil, reports whether the disk of KV has stopped responding. It must not block.
	IsMetadataHung func() bool
	// KeepUnreferenced suspends the removal of unreferenced blocks while it returns true. After a loss of metadata,
	// such blocks may be all that is left of some objects. It must not block.
	KeepUnreferenced func() bool
}

// admitBlock returns an error if the node must accept no block now. Each block that it accepted without its metadata
// disk would leave a task waiting to record it.
func (c *Config) admitBlock() error {
	if c.IsMetadataHung != nil && c.IsMetadataHung() {
		return fmt.Errorf("metadata: %w: %w", ErrDiskUnavailable, stall.ErrHung)
	}
	return c.Space.CheckBlock()
}

// Jobs holds the background jobs that drain the queues of a Store. The store wakes them and reports their
// progress, and package repair runs them.
type Jobs struct{ Resync, Removal, Scrub, Trim *job.Job }

// Store keeps the block files of one node consistent with its Index. It is safe for concurrent use.
type Store struct {
	Index  *Index
	Codec  *Codec
	Memory *Memory
	Jobs   Jobs

	env              rt.Env
	kv               kv.Store
	tables           *replica.Store
	rows             *RefTable
	disk             Disk
	checkSpace       func() error
	checking         *BufferPool   // stored blocks being verified
	backgroundWrites *rt.Semaphore // see backgroundWritesMax
	scrubbing        *BufferPool   // ScrubChecksMax buffers for each disk, so that a scrub takes none from writes

	onBadFile      func(ctx context.Context, on MemberDisk, isReadError bool) error
	abandonedDisks []string // see SetAbandonedDisks

	suspectedLosses atomic.Int64 // the number of calls of SuspectMissingFiles
	searchedEpoch   atomic.Int64 // the argument of the latest ConfirmPresence, or 0
	isAdopting      atomic.Bool  // see IsAdopting

	hashLocks *limit.KeyedMutex[Hash] // serializes all local operations on one hash

	lock    rt.Locker // guards the following fields
	waiters map[Hash]*blockWaiters
	// reported lists the blocks that readers found damaged, until the scrub checks them.
	reported          []Hash
	reportsOverflowed bool
	// failedWrites has the blocks whose file may not be durable. Once it has failedWritesMax, it stands for all blocks.
	failedWrites map[Hash]bool
}

// New returns a node's local block store, and attaches it to the hooks of the reference table. The caller must
// call Index.LoadBacklogs before it uses a metadata store that is not empty.
func New(c Config) *Store {
	if c.KeepUnreferenced == nil {
		c.KeepUnreferenced = func() bool { return false }
	}
	c.RemoveDelay = cmp.Or(c.RemoveDelay, defaultRemoveDelay)
	c.TrimDelay = cmp.Or(c.TrimDelay, c.RemoveDelay)
	c.CodedSizeMin = cmp.Or(c.CodedSizeMin, defaultCodedSizeMin)

	memory, codecs := NewMemory(c.Env), newBlockCodec(c.Env, c.Compress)
	disks, isMultiDisk := c.Disk.(MultiDisk)
	if isMultiDisk {
		memory.isDiskSlow = disks.IsSlow
	}
	codecs.codedSizeMin, codecs.reencoding = c.CodedSizeMin, memory.NewFragmentPool("reencoding", reencodingMax)
	c.Rows.index = newIndex(c)
	s := &Store{
		Index:            c.Rows.index,
		Codec:            codecs,
		Memory:           memory,
		Jobs:             c.Jobs,
		env:              c.Env,
		kv:               c.KV,
		tables:           c.Tables,
		rows:             c.Rows,
		disk:             c.Disk,
		checkSpace:       c.admitBlock,
		checking:         memory.NewPool("checking", checkingMax),
		backgroundWrites: rt.NewSemaphore(c.Env, backgroundWritesMax),
		lock:             c.Env.NewLock(),
		hashLocks:        limit.NewKeyedMutex[Hash](c.Env),
		waiters:          map[Hash]*blockWaiters{},
		failedWrites:     map[Hash]bool{},
		onBadFile:        func(context.Context, MemberDisk, bool) error { return nil },
	}
	scrubBuffers := 0
	for _, m := range s.MemberDisks() {
		scrubBuffers += m.ScrubChecksMax()
	}
	s.scrubbing = memory.NewPool("scrubbing", int64(scrubBuffers))
	if isMultiDisk {
		disks.OnLateReadError(s.ReportCorruption)
	}
	return s
}

// backgroundWritesMax is the number of files that resync and removal write or delete at a time. A disk queues the
// operations beyond twice that number, and the block of a client must not wait behind all those of a job.
const backgroundWritesMax = 16

// runBackgroundWrite runs f, which adopts, writes or deletes a file for a job, subject to backgroundWritesMax.
func (s *Store) runBackgroundWrite(ctx context.Context, f func() error) error {
	if err := s.backgroundWrites.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.backgroundWrites.Release(1)
	return f()
}

// withHashLock runs f while holding this node's lock for hash h.
func (s *Store) withHashLock(ctx context.Context, h Hash, f func() error) error {
	unlock, err := s.hashLocks.Lock(ctx, h)
	if err != nil {
		return err
	}
	defer unlock()
	return f()
}
