package pack

import (
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/prod/internal/system/failpoint"
)

// Options configures a Store.
type Options struct {
	// Dir is the directory of the packs. The first Write creates it.
	Dir string
	// NoSync skips the syncs of writes, erasures and the index, but not those on which compaction relies.
	NoSync bool
	// ReadOnly keeps Open from syncing and from writing the index. Only the reading methods may be called.
	ReadOnly bool
	// IncludeRemoved makes the blocks visible that were removed but not erased yet. It requires ReadOnly.
	IncludeRemoved bool
	// HardDisk makes reads take turns in the order of their positions and read ahead, and writes start early.
	HardDisk bool
	// HolesKeepSpace makes compaction start earlier, for a file system on which a hole may free nothing.
	HolesKeepSpace bool
	// SizeMax is the size from which a pack gets no more records, in bytes. Zero selects 1 GiB, which is the maximum.
	SizeMax int64

	// Cache, if not nil, limits how much of the packs and their index stays in the page cache.
	Cache *CacheLimiter

	// IsHeld, if not nil, defers the erasure of records while it returns true.
	IsHeld func() bool
	// HasRoom, if not nil, reports whether the index may take this many bytes more.
	HasRoom func(size int64) bool
	// RunSync, if not nil, performs the syncs that follow Open. Once one has failed, it must fail all later ones.
	RunSync func(sync func() error) error
	// OnDamage, if not nil, is called for each block that compaction finds damaged. It must not block.
	OnDamage func(block.Hash)
	// OnProgress, if not nil, is called after each successful step of loading or scanning packs. It must not block.
	OnProgress func()
	// Warn, if not nil, logs a message with alternating keys and values.
	Warn func(message string, args ...any)
	// Always, if not nil, reports the store's assertions, as rt.Env.Always does. An operation whose assertion fails
	// skips its destructive step in any case.
	Always func(cond bool, what string) bool

	keyMask     uint64 // lets tests make keys collide; see table
	walkPageMax int    // lets tests shorten the pages of Walk

	// These let tests lower the constants of the same names.
	phaseTimeMax      time.Duration
	unsyncedPacksMax  int
	rewriteAtCloseMax int64
	rewriteStepSize   int64

	newScanReader func(*os.File) io.ReaderAt // lets tests fail the reads of a scan
}

// Store is a directory of packs. It is safe for concurrent use, but calls of Write and Remove for the same hash must
// not overlap. Except where noted, its errors are those of the file system.
type Store struct {
	opts     Options
	elevator elevator
	keyLocks keyLocks
	failure  atomic.Pointer[error] // set by the first failed sync
	hasLoss  atomic.Bool           // see TakeLoss

	// batchTurn is held while the records of a batch are appended to a hard disk. It is taken before appendTurn.
	batchTurn chan struct{}

	// appendTurn is held while a record is copied to the page cache, and guards the next two fields. Unlike a mutex, it
	// keeps the order of arrival, in which the blocks of an object will be read.
	appendTurn chan struct{}
	active     *pack // receives the next record; nil if that begins a new pack
	lastNumber uint64

	maintainMu sync.Mutex      // held by Maintain, Compact and Close; guards the index file and the fields up to mu
	indexSize  int64           // in bytes, as far as known
	indexErr   error           // the result of the last attempt to write the index
	moveQueue  []record        // the rest of the pack that is being compacted
	damaged    map[record]bool // the records that compaction does not read again
	eraseQueue []record        // the rest of the garbage that queueGarbage has selected
	eraseFrom  uint32          // the slot at which queueGarbage continues
	rewrite    *indexRewrite   // nil unless one is in progress; changes also need mu

	mu       sync.Mutex // guards the rest, and is never held during I/O
	table    table
	packs    []*pack // by slot; never shrinks
	byID     map[uint64]*pack
	unsynced []*pack // the packs that have erasures, in the order of their first ones
	unsaved  []byte  // the index entries that are not in the file; its bytes are never overwritten
	// indexIsStale is set when a scan has dropped a record from the table, which cannot be logged without its hash.
	indexIsStale bool
	quarantined  map[block.Hash][]record // see quarantine.go

	listAhead     map[byte][]byte // index entries by shard; see readShardEntries
	search        int             // counts the searches of OmitStored
	searchBegan   time.Time
	searchedShard byte
}

// lockBlocks waits until compaction is moving none of the blocks, and keeps it from doing so.
func (s *Store) lockBlocks(hashes ...block.Hash) (unlock func()) {
	keys := make([]key, len(hashes))
	for i, h := range hashes {
		keys[i] = s.table.keyOf(h)
	}

	// Different blocks can share a key. The order prevents a deadlock with another caller.
	slices.Sort(keys)
	keys = slices.Compact(keys)
	for _, k := range keys {
		s.keyLocks.lock(k)
	}
	return func() {
		for _, k := range keys {
			s.keyLocks.unlock(k)
		}
	}
}

// assert returns an error that wraps rt.ErrAssertion unless a rule holds. Only a bug may be able to break that rule,
// and no state of the disk.
func (s *Store) assert(holds bool, rule string) error {
	if s.opts.Always(holds, rule) {
		return nil
	}
	return fmt.Errorf("%w: %s", rt.ErrAssertion, rule)
}

// step runs one operation of the file system between two failpoints.
func step(name string, f func() error) error { return hideSecret(failpoint.Around("pack/"+name, f)) }
