package pack

import (
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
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
	opts     Options // shared with the parts, and never changed
	elevator elevator
	keyLocks keyLocks

	// maintainMu is held by Maintain, Compact, RetryScans and Close. It guards the state of their work in index,
	// eraser and compactor. DESIGN.md has the order of all locks.
	maintainMu sync.Mutex

	// A part refers only to the ones above it, and never to the Store.
	catalog   *catalog
	syncer    *syncer
	index     *indexFile
	scanner   *scanner
	lister    *lister
	eraser    *eraser
	appender  *appender
	compactor *compactor
}

// newStore returns a store without packs.
func newStore(opts Options) *Store {
	s := &Store{opts: opts.withDefaults()}
	s.catalog = newCatalog(s.opts.keyMask)
	s.syncer = &syncer{opts: &s.opts, catalog: s.catalog}
	s.index = &indexFile{opts: &s.opts, catalog: s.catalog, syncer: s.syncer}
	s.scanner = &scanner{opts: &s.opts, catalog: s.catalog, index: s.index}
	s.lister = &lister{opts: &s.opts, catalog: s.catalog, index: s.index}
	s.eraser = &eraser{opts: &s.opts, catalog: s.catalog, syncer: s.syncer}
	s.appender = &appender{
		opts:       &s.opts,
		catalog:    s.catalog,
		syncer:     s.syncer,
		eraser:     s.eraser,
		batchTurn:  make(chan struct{}, 1),
		appendTurn: make(chan struct{}, 1),
	}
	s.compactor = &compactor{
		opts:     &s.opts,
		catalog:  s.catalog,
		lister:   s.lister,
		appender: s.appender,
		keyLocks: &s.keyLocks,
		damaged:  map[record]bool{},
	}
	return s
}

// lockBlocks waits until compaction is moving none of the blocks, and keeps it from doing so.
func (s *Store) lockBlocks(hashes ...block.Hash) (unlock func()) {
	keys := make([]key, len(hashes))
	for i, h := range hashes {
		keys[i] = s.catalog.keyOf(h)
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
func (o *Options) assert(holds bool, rule string) error {
	if o.Always(holds, rule) {
		return nil
	}
	return fmt.Errorf("%w: %s", rt.ErrAssertion, rule)
}

// step runs one operation of the file system between two failpoints.
func step(name string, f func() error) error { return hideSecret(failpoint.Around("pack/"+name, f)) }
