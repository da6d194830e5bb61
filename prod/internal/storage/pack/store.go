package pack

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/prod/internal/system/durable"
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

// pack is the state of one file. Store.mu guards the fields after syncs.
type pack struct {
	path, name string
	number     uint64
	id         uint64 // identifies the pack in the index, without revealing the secret in its name
	slot       uint32
	inode      uint64
	syncs      durable.Coalescer

	size    int64  // that the file should have
	lacking int64  // bytes of size that the file lacked when it was last used
	records int    // in the table
	garbage int64  // bytes in torn and dead records
	digest  uint64 // of the records in the table
	stamp   uint64 // the last one in the index; see computeStamp

	liveBytes      int64 // in live records
	unmovableBytes int64 // in the records that the last compaction had to leave
	quarantined    int   // records

	// unerased has, by page, the garbage that has left the table and may have a bad sector. The index keeps
	// its entries, which tell a later scan that no unknown record begins in those pages.
	unerased map[uint32]record

	erasures   []erasure // the records in the state erased, except for those that are being synced
	completeIn int       // the latest search that found the file at its full size, or 0

	// indexFrom and indexTo enclose the entries of the live records in the index file, in bytes.
	indexFrom, indexTo int64

	isChanged bool   // the stamp is out of date
	isSuspect bool   // the file may have data that the table lacks, so it gets no stamp
	isSettled bool   // it has no records, and an attempt to delete it was made
	isLinked  bool   // it had other hard links when a record was to be erased
	scanErr   error  // why a scan that it needs could not open it, or read some of its pages
	unread    []span // those pages
	isGone    bool   // it has a scanErr, and has been deleted

	rescanAt    time.Time     // the earliest next attempt to scan a pack with a bad inode or unread pages
	rescanDelay time.Duration // the latest value of rescanBackoff

	// These are used only in packs that this process has created.
	isActive bool
	syncErr  error    // of a sync that was refused for space, after which the pack gets no more records
	appends  int      // in progress
	file     *os.File // shared by those, so that each sync sees the write errors of all
	next     uint32   // the page of the next record
	written  uint32   // pages before the first append that has failed or is incomplete
	durable  uint32   // the value of written before the last sync
	synced   int64    // the value of size before the last sync; unlike durable, it passes failed appends
}

func newPack(dir, name string, number uint64) *pack {
	sum := sha256.Sum256([]byte(name))
	return &pack{path: filepath.Join(dir, name), name: name, number: number, id: binary.BigEndian.Uint64(sum[:])}
}

// addPack gives a pack the next slot.
func (s *Store) addPack(p *pack) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p.slot = uint32(len(s.packs))
	s.packs, s.byID[p.id] = append(s.packs, p), p
}

func (s *Store) packOf(r record) *pack {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.packs[r.slot]
}

// selectPacks returns the packs for which match, which runs under s.mu, returns true.
func (s *Store) selectPacks(match func(*pack) bool) (found []*pack) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.packs {
		if match(p) {
			found = append(found, p)
		}
	}
	return found
}

// selectRecords returns the records for which match, which runs under s.mu, returns true.
func (s *Store) selectRecords(match func(record) bool) (found []record) {
	for shard := range shards {
		s.mu.Lock()
		found = s.table.appendShard(found, shard, match)
		s.mu.Unlock()
	}
	return found
}

// lookUp returns the records that may belong to a block, oldest first.
func (s *Store) lookUp(h block.Hash) []record {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.table.lookUp(s.table.keyOf(h))
}

// isCurrent reports whether a record is still in the table, and has the same state.
func (s *Store) isCurrent(r record) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, ok := s.table.get(r)
	return ok && now == r
}

// putLocked adds a record to the table, or changes its state.
func (s *Store) putLocked(r record) {
	s.deleteLocked(r)
	s.table.insert(r)
	s.packs[r.slot].account(r, 1)
}

func (s *Store) deleteLocked(r record) {
	if old, ok := s.table.delete(r); ok {
		s.packs[r.slot].account(old, -1)
	}
}

// account updates the totals of a pack for a record that enters the table (sign 1) or leaves it (sign -1).
func (p *pack) account(r record, sign int) {
	p.records += sign
	if r.state == live {
		p.liveBytes += int64(sign) * offsetOf(r.pages)
	}
	if r.state == torn || r.state == dead {
		p.garbage += int64(sign) * offsetOf(r.pages)
	}
	p.digest ^= mix(uint64(r.page)<<32 | uint64(r.pages)<<2 | uint64(r.state))
	p.isChanged = true
}

// mix is the finalizer of SplitMix64.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// add enters a record of block h into the table and the index.
func (s *Store) add(h block.Hash, r record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.putLocked(r)
	s.logLocked(h, r)
}

// retire changes the state of a live record of block h to dead. It reports whether the record was live.
func (s *Store) retire(h block.Hash, r record) bool { return s.changeState(h, r, live, dead) }

// changeState reports whether a record of block h had the state from, and if so gives it the state to.
func (s *Store) changeState(h block.Hash, r record, from, to state) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now, ok := s.table.get(r); !ok || now.state != from {
		return false
	}
	r.state = to
	s.putLocked(r)
	s.logLocked(h, r)
	return true
}

// forget drops a record whose header cannot be verified, and leaves its bytes alone. The next Open scans them. h is the
// block that the record is presumed to belong to, or nil if the index lacks it. An entry for another block is ignored.
func (s *Store) forget(h *block.Hash, r record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLocked(h, r)
}

// forgetLocked reports whether the record was current.
func (s *Store) forgetLocked(h *block.Hash, r record) bool {
	if now, ok := s.table.get(r); !ok || now != r {
		return false
	}
	s.deleteLocked(r)
	s.packs[r.slot].isSuspect = true
	if h != nil {
		r.state = erased
		s.logLocked(*h, r)
	}
	return true
}

// abandon is forget for a live record of block h that is being removed or replaced, and may have a bad
// sector. The index lists it as dead.
func (s *Store) abandon(h block.Hash, r record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.forgetLocked(nil, r) {
		r.state = dead
		s.logLocked(h, r)
		s.packs[r.slot].addUnerased(r)
	}
}

// addUnerased adds a torn or dead record to p.unerased. The caller must hold Store.mu.
func (p *pack) addUnerased(r record) {
	if p.unerased == nil {
		p.unerased = map[uint32]record{}
	}
	p.unerased[r.page] = r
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

// runSync performs a sync, unless one has failed.
func (s *Store) runSync(name string, sync func() error) error {
	if err := s.failureErr(); err != nil {
		return err
	}
	err := s.opts.RunSync(func() error { return step(name, sync) })
	if err != nil {
		s.failure.CompareAndSwap(nil, &err)
	}
	return err
}

// runPackSync is runSync for the content of a pack. A refusal for lack of space ends only that pack.
func (s *Store) runPackSync(p *pack, sync func() error) error {
	if err := s.failureErr(); err != nil {
		return err
	}
	var refusal error
	err := s.opts.RunSync(func() error {
		err := step("sync", sync)
		if durable.IsOutOfSpace(err) {
			refusal, err = err, nil
		}
		return err
	})
	if err != nil {
		s.failure.CompareAndSwap(nil, &err)
		return err
	}
	if refusal != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		p.syncErr, p.isSuspect = refusal, true
	}
	return refusal
}

func (s *Store) failureErr() error {
	if err := s.failure.Load(); err != nil {
		return *err
	}
	return nil
}
