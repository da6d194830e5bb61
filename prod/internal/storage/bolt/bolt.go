package bolt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	"granary/core/lib/aead"
	"granary/core/lib/kv"
	"granary/core/lib/kv/group"
	"granary/core/lib/kv/keysum"
	"granary/core/rt"
	"granary/core/store/table/rowkey"
	"granary/prod/internal/storage/congestion"
	"granary/prod/internal/storage/wal"
	"granary/prod/internal/storage/warmup"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/encryption"
)

// Options configures a Store. Start from DefaultOptions.
type Options struct {
	// Fsync syncs every commit to disk. Without it, a power failure can corrupt the whole store, not only the
	// latest writes, so disable it only for tests and disposable data.
	Fsync bool
	// SlowDisk makes checkpoints write in order, paces commits, and enables Store.IsCongested. Set it for a hard
	// disk; see congestion.ProbeDisk.
	SlowDisk bool
	// SpareMemory, if not nil, replaces warmup.SpareMemory.
	SpareMemory func() int64
	// CloseTimeout is how long Close works on the last checkpoint of a store that exceeds the memory, before it leaves
	// the log to the next Open. With zero, all checkpoints finish, so the closed store can be moved without its log.
	CloseTimeout time.Duration
	// StartupGrace is how long checkpoints are held back after Open has resumed a log, so that the reads of the node's
	// start have the disk to themselves. Anything that needs a checkpoint ends the period early.
	StartupGrace time.Duration
	// FillPercent is the fill level at which bbolt splits pages, from 10 to 100. High values suit sequential
	// keys, and low values suit random keys.
	FillPercent int
	// CheckpointBytes is the size of the in-memory writes that triggers a checkpoint into the bbolt file. The
	// same amount can accumulate again during the checkpoint. Larger values reduce write amplification.
	CheckpointBytes int64
	// FirstRowKey is the lowest key of a row, which is a record that can be repaired from other nodes. The
	// values of lower keys always stay in the bbolt file, so that a node survives the loss of any value file.
	FirstRowKey []byte
	// LargeValueBytes is the size from which the value of a row is stored in a value file.
	LargeValueBytes int
	// FreeSpace, if not nil, returns the free space of the disk outside its reserve, and the part of the reserve
	// that compaction may use temporarily, in bytes. It must not call the store.
	FreeSpace func() (spare, borrowable int64)
	// MakeRoom, if not nil, is called with the error of a write to the log or of a checkpoint's value file, and reports
	// whether another attempt may succeed. It must not call the store.
	MakeRoom func(error) bool
	// IsBookkeeping, if not nil, selects the keys whose changes do not advance Store.Revision.
	IsBookkeeping func(key []byte) bool
	// VerifyBytes is the file size up to which Open verifies all keys and pages. A larger file is verified
	// only after a transaction has detected corruption in it.
	VerifyBytes int64
	// Encryption, if not nil, encrypts the values of the records, but not their keys. A file must always be
	// opened with the setting that it was written with.
	Encryption *encryption.Key
	// ChooseCipher, if not nil, returns the cipher for the values of the next commit. The default is AES-GCM. It must
	// not block. A store may have values of both ciphers, and reading needs no setting.
	ChooseCipher func() aead.Cipher
	// LockTimeout is how long Open waits for another process to release the file. Zero means no timeout.
	LockTimeout time.Duration
	// Failed, if not nil, is called once when the store fails, on one of the store's goroutines. The process
	// must then exit.
	Failed func(error)
	// OnForeignLog, if not nil, is called before Open sets aside a log that it cannot replay.
	OnForeignLog func()
	// LogAdvanced, if not nil, is called after a commit that may have changed Store.LogState. It must not block.
	LogAdvanced func()

	// ValueDir, if not empty, is where CheckFile and ViewFile look for the value files.
	ValueDir string
	// TolerateUnreadableValues makes CheckFile count the values that the drive cannot read, instead of failing.
	TolerateUnreadableValues bool
	// Interrupt, if not nil, is called by CheckFile and ViewFile every few pages or records. An error ends them.
	Interrupt func() error
	// Yield, if not nil, is called after each batch of reads in file order, with the time that it took, and may sleep.
	// Open sets it to Store.YieldToRequests.
	Yield func(busy time.Duration)
}

// DefaultOptions returns the options for production use.
func DefaultOptions() Options {
	return Options{
		Fsync:           true,
		FillPercent:     80,
		CheckpointBytes: 6 << 20,
		VerifyBytes:     64 << 20,
		FirstRowKey:     []byte{rowkey.First},
		LargeValueBytes: 2 << 10,
		LockTimeout:     time.Second,
	}
}

// mmapBytes is the minimum address space reserved for the file; a large file gets four times its size. The
// reservation uses no memory. Small ARM machines have only 512 GiB of address space, and a compaction maps two files.
const mmapBytes = 128 << 30

// treePageSize is the page size of new bbolt files. By default bbolt uses that of the kernel, which is 16 or 64 KiB on
// some arm64 machines. That would multiply the bytes that a checkpoint writes, and the free space that it needs.
const treePageSize = 4 << 10

// growthBytes is the step by which the bbolt file grows.
const growthBytes = 4 << 20

// Validate reports all invalid options at once.
func (o Options) Validate() error {
	var errs []error
	if o.FillPercent < 10 || o.FillPercent > 100 {
		errs = append(errs, fmt.Errorf("bolt: FillPercent %d, want 10 to 100", o.FillPercent))
	}
	if o.CheckpointBytes <= 0 {
		errs = append(errs, fmt.Errorf("bolt: CheckpointBytes %d, want more than 0", o.CheckpointBytes))
	}
	if o.LargeValueBytes <= 0 {
		errs = append(errs, fmt.Errorf("bolt: LargeValueBytes %d, want more than 0", o.LargeValueBytes))
	}
	return errors.Join(errs...)
}

func (o Options) freeSpace() (spare, borrowable int64) {
	if o.FreeSpace == nil {
		return math.MaxInt64, 0
	}
	return o.FreeSpace()
}

func (o Options) isLowOnSpace() bool {
	spare, _ := o.freeSpace()
	return spare < lowSpaceBytes
}

func (o Options) spareMemory() int64 {
	if o.SpareMemory == nil {
		return warmup.SpareMemory()
	}
	return o.SpareMemory()
}

// exceedsMemory reports whether a file is known to be too large for the page cache.
func (o Options) exceedsMemory(fileBytes int64) bool {
	spare := o.spareMemory()
	return spare > 0 && !warmup.Fits(fileBytes, spare)
}

// valueKey returns the key that encrypts values, or nil if encryption is disabled.
func (o Options) valueKey() *encryption.Key { return o.Encryption.DeriveSubkey("metadata") }

// bucketName is the bbolt bucket that holds the records. Values are in the format of package keysum.
var bucketName = []byte("records")

// openBucket returns the bbolt bucket that holds the records.
func openBucket(tx *bbolt.Tx) (*bbolt.Bucket, error) {
	if bucket := tx.Bucket(bucketName); bucket != nil {
		return bucket, nil
	}
	return nil, newDamageError("the bucket is missing")
}

// Store implements kv.Store with a bbolt file (the tree), value files and a write-ahead log. Committed writes stay
// in the log and in memory until a checkpoint moves them into the other files.
//
// The mutexes are declared in the order in which they are acquired.
type Store struct {
	env     rt.Env
	opts    Options
	dir     durable.Dir // all files are reached through it; see invariant 15
	path    string
	key     *encryption.Key // encrypts values; nil if encryption is disabled
	values  *valueFileCache
	commits *group.Committer
	views   viewManager
	warmer  *warmup.Warmer
	monitor *congestion.Monitor // nil unless the disk is slow
	pacer   *checkpointPacer

	// grace is done when checkpoints may run; see Options.StartupGrace. Call endGrace before waiting for one.
	grace    context.Context
	endGrace context.CancelFunc

	filters   keyFilters
	readahead *readahead
	share     diskShare
	outgrown  atomic.Bool // the last result of ExceedsMemory

	progressAt   atomic.Int64 // see LastProgress
	commitReads  atomic.Bool  // the committer is running updates
	commitWrites atomic.Bool  // the committer is writing the log

	compactMu     sync.Mutex // held during Compact; guards the fields below
	unmovable     liveBytes  // damaged value files, which compaction skips until their live size changes
	postponements int        // consecutive calls of Compact that found a mass deletion in progress
	// linkedGarbage is the result of LinkedGarbage. Each compaction makes a new map.
	linkedGarbage map[string]int64

	lastCommitTime time.Duration // used only by the committer's task

	commitMu       sync.Mutex // held during a commit and to start a checkpoint; guards the fields below
	log            *wal.Log
	position       logPosition
	loggedSegment  uint64    // see LogState.Segment
	loggedEnd      int64     // see LogState.End
	checkpointTask *rt.Group // the most recent checkpoint
	closed         bool
	oldestWrite    time.Duration // lower bound on the time of the writes since the last checkpoint
	inheritedBytes int64         // the part of a resumed segment that does not count towards CheckpointBytes
	unpacedBytes   int64         // the size of a resumed segment up to which no commit waits; see startupBytes

	treeMu         sync.Mutex // held during a checkpoint or a step of compaction; guards the fields below
	db             boltFile
	treeCtx        context.Context // see checkPostponed
	treeErr        error           // set if a change of the tree failed, which may have left it incomplete
	applied        logPosition     // the position that the tree records
	lastTxs        [2]int          // IDs of the last two transactions since Open began, newest last; 0 for none
	treeTime       time.Time       // modification time of the tree's file at its last check
	usage          usageTable
	copy           *treeCopy // nil unless the tree is being compacted
	batchSize      int       // maximum number of writes in the next checkpoint transaction
	peakDirtyBytes int64     // most page bytes written by one checkpoint since the last Compact
	peakLiveBytes  int64     // highest liveValueBytes since the last Compact

	// appliedSegment equals applied.applied. It lets a commit read that without waiting for treeMu.
	appliedSegment atomic.Uint64

	// Sizes after the last change of the tree.
	treeBytes, freePageBytes, valueBytes, liveValueBytes atomic.Int64

	logged       atomic.Int64 // bytes appended to the log since the last checkpoint began
	rowsLogged   atomic.Bool  // whether they include a row
	revision     atomic.Uint64
	removedFiles atomic.Uint64
	damageFound  atomic.Bool
	missingFiles atomic.Int64 // value files that the last snapshot found missing
}

// Open opens the store in the file at path and its write-ahead log. It creates missing files. If a sync of these files
// may have failed since the file system was mounted, the caller must first evict them with durable.Dir.EvictTree.
//
// Errors: ErrDamaged if a file is corrupt, or a lock timeout if another process has the store open.
//
// Cost: a few syncs, plus verification (see Options.VerifyBytes). After a crash, Open also replays
// the log, unless the store exceeds the memory, and reads the bbolt file once if more than 32 MiB of it were free.
func Open(env rt.Env, path string, opts Options) (*Store, error) {
	if err := opts.Validate(); err != nil {
		return nil, err
	}
	dir, err := durable.OpenDir(filepath.Dir(path))
	if err != nil {
		return nil, fmt.Errorf("kv: open %s: %w", path, err)
	}
	s := &Store{
		env:            env,
		opts:           opts,
		key:            opts.valueKey(),
		checkpointTask: rt.NewGroup(env, env.Background()),
		dir:            dir,
		path:           path,
		values:         newValueFileCache(dir, path),
		unmovable:      liveBytes{},
		batchSize:      batchInitial,
		pacer:          newCheckpointPacer(),
		treeCtx:        env.Background(),
	}
	s.share.now, s.share.sleep = env.Now, time.Sleep
	s.opts.Yield = s.YieldToRequests
	s.readahead = newReadahead(s.opts, s.withTreeFile)
	if opts.SlowDisk {
		s.monitor = congestion.NewMonitor(env.Now)
	}

	if err := s.openFile(path); err != nil {
		if s.warmer != nil {
			s.warmer.Stop()
		}
		s.markIfDamaged(path, err)
		dir.Close()
		return nil, fmt.Errorf("kv: open %s: %w", path, err)
	}

	s.commits = group.New(env, (*commitEngine)(s), func(err error) {
		s.markIfDamaged(path, err)
		if opts.Failed != nil {
			opts.Failed(err)
		}
	})
	s.grace, s.endGrace = context.WithTimeout(context.Background(), opts.StartupGrace)
	if sealed := s.views.recent.sealed; sealed != nil { // the previous run has left a checkpoint unfinished
		s.commitMu.Lock()
		defer s.commitMu.Unlock()
		(*commitEngine)(s).launchCheckpoint(sealed, s.position)
	}
	return s, nil
}

// openFile opens or creates the bbolt file, and recovers from a crash: it removes what unfinished work has left
// behind, and takes over the commits that are only in the log.
func (s *Store) openFile(path string) (err error) {
	// A process that finds damage leaves a marker file. The tree is then verified whatever its size, the usage
	// table is recomputed, and no filter answers for absent keys.
	_, err = s.dir.Stat(path + markerSuffix)
	marked := err == nil
	if marked {
		s.DisableKeyFilter()
	}

	// A dangling symbolic link may lead to a disk that is not mounted, and must not be replaced by an empty
	// store.
	if _, err := s.dir.Stat(path); errors.Is(err, os.ErrNotExist) && !s.dir.IsSymlink(path) {
		if err := s.createFile(); err != nil {
			return err
		}
	}

	// Checkpoints omit bbolt's list of free pages if it is long. It is rebuilt before bbolt opens the file for
	// writing, since bbolt would do that itself, slowly and without surviving a damaged page. The verification
	// comes before that too, because it may replace the file with a corrected copy.
	size, err := fileSize(s.dir, path)
	if err == nil && size > 0 {
		err = s.restoreFreelist()
	}
	if err == nil {
		err = s.verifyFile(path, size, marked)
	}
	if err != nil {
		return err
	}

	// Damage can show as a panic, or as a fault in the memory map. Both must become errors.
	defer recoverCheck(&err)
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	if s.db, err = s.openBolt(path, size); err != nil {
		return explainOpenError(err)
	}
	s.warmer = warmup.Start(path, func(bytes int64, took time.Duration) {
		s.env.Info("read the metadata file into the page cache, because its disk is slow", "bytes", bytes, "took", took)
	})

	// Leftovers are removed before the replay, which may need their space.
	err = s.dir.RemoveAll(path + compactSuffix)
	if err == nil && s.opts.Fsync {
		// A killed process may have left its last transaction in the page cache only. It must be durable before the
		// pages and value files that it freed are reused or removed.
		err = durable.SyncWith(path, s.db.Sync)
	}
	if err == nil {
		err = s.ensureRecordsBucket(path)
	}
	if err == nil && s.opts.Fsync {
		err = s.dir.SyncDir(filepath.Dir(path)) // the file may be new, or just renamed by a killed process
	}

	// Value files hold the large values, and the usage table lists those to which the tree refers. Any other is
	// normally left from an interrupted checkpoint, whose values the log still has. The log is therefore read
	// first, so that no value file is removed if it is damaged.
	var previous previousLog
	if err == nil {
		previous, err = readPreviousLog(s.db.DB, s.dir, path)
	}
	if err == nil {
		err = s.loadUsage(marked)
	}
	if err == nil && marked { // only now, so that an interruption repeats the recount as well as the verification
		err = s.dir.Remove(path + markerSuffix)
	}
	if err == nil {
		err = s.removeUnreferencedFiles(previous)
	}
	if err == nil { // only now, so that an interruption does not make the value files look like those of a crash
		err = s.setAsideLog(previous.Foreign)
	}

	if err == nil {
		s.updateSizes()

		// The log is either replayed into the tree now, or resumed: kept in memory for ordinary checkpoints.
		// Resuming saves a large store minutes, but a replay needs the least space, because no view pins the
		// pages that it replaces.
		mayResume := s.ExceedsMemory() && !marked && !s.opts.isLowOnSpace()
		if err := previous.UnusedPartErr; err != nil {
			s.env.Warn("replacing the write-ahead log, whose unused part has a read error; no data is lost, but check "+
				"the disk", "err", err)
			mayResume = false
		}
		err = (*commitEngine)(s).openLog(previous, mayResume)
	}
	if err != nil {
		return errors.Join(err, s.closeFiles())
	}
	s.updateSizes()
	s.runCleanups()
	return nil
}

// createFile creates the bbolt file of an empty store. It uses a temporary name, because a file that a power failure
// has left empty or torn could not be told from a damaged store.
func (s *Store) createFile() (err error) {
	temp := s.path + compactSuffix
	if err := s.dir.RemoveAll(temp); err != nil {
		return err
	}
	if s.db, err = s.openBolt(temp, 0); err != nil {
		return err
	}
	if err := errors.Join(s.ensureRecordsBucket(temp), s.db.Close()); err != nil {
		return err
	}
	return s.dir.Rename(temp, s.path)
}

// boltFile is an open bbolt file. file is bbolt's own descriptor, which stays right when a compaction replaces the
// file at the store's path.
type boltFile struct {
	*bbolt.DB
	file *os.File
}

// openBolt opens a bbolt file for writing, with a memory map that suits the given size.
func (s *Store) openBolt(path string, size int64) (db boltFile, err error) {
	mapped := int(max(mmapBytes, 4*size))
	db.DB, err = bbolt.Open(path, 0o600, &bbolt.Options{
		OpenFile: func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
			db.file, err = s.dir.OpenFile(name, flag, mode)
			return db.file, err
		},
		Timeout:         s.opts.LockTimeout,
		NoSync:          !s.opts.Fsync,
		FreelistType:    s.opts.freelistType(),
		PageSize:        treePageSize,
		InitialMmapSize: mapped,
		MaxSize:         mapped, // remapping would wait forever for the read transaction that viewManager holds
	})
	if err == nil {
		db.AllocSize = growthBytes
	}
	return db, err
}

// ensureRecordsBucket creates the records bucket in a new file. For an existing store, it only checks
// that the bucket is present. path is the current path of s.db.
func (s *Store) ensureRecordsBucket(path string) error {
	fresh := false
	err := s.db.View(func(tx *bbolt.Tx) error {
		first, _ := tx.Cursor().First()
		fresh = first == nil
		if fresh {
			return nil
		}
		_, err := openBucket(tx)
		return err
	})
	if err != nil {
		return err
	}
	if !fresh {
		return nil
	}
	return commitTx(s.db.DB, path, func(tx *bbolt.Tx) error {
		_, err := tx.CreateBucket(bucketName)
		return err
	})
}

// commitTx runs f in a write transaction. path is the file's current path, which differs from db.Path after a rename.
func commitTx(db *bbolt.DB, path string, f func(*bbolt.Tx) error) error {
	return durable.Commit(path, !db.NoSync, func() error { return db.Update(f) })
}

// explainOpenError adds error kinds and explanations to the errors of bbolt.Open.
func explainOpenError(err error) error {
	switch {
	case errors.Is(err, berrors.ErrTimeout):
		return fmt.Errorf("the file is in use by another process: %w", err)
	case errors.Is(err, berrors.ErrInvalid), errors.Is(err, berrors.ErrChecksum),
		errors.Is(err, berrors.ErrVersionMismatch),
		strings.HasPrefix(err.Error(), "file size too small"): // bbolt has no sentinel for a truncated file
		return fmt.Errorf("%w, or is not a metadata store: %w", ErrDamaged, err)
	}
	return err
}

// ErrDamaged means that the file or its log is corrupt. It wraps kv.ErrFailed.
var ErrDamaged = fmt.Errorf("%w: the file is damaged", kv.ErrFailed)

// newDamageError converts evidence of corruption to an error. v is a panic value from bbolt or from reading the
// mapped file, or the result of an integrity check. A read error is no such evidence: it fails the store, but is not
// ErrDamaged.
func newDamageError(v any) error {
	if fault, ok := v.(memoryFault); ok {
		return explainFault(fault.Addr())
	}
	if err, ok := v.(error); ok && durable.IsReadError(err) {
		return fmt.Errorf("%w: %w", kv.ErrFailed, err)
	}
	if err, ok := v.(error); ok && errors.Is(err, keysum.ErrDamaged) {
		return fmt.Errorf("%w: %w: a restart corrects single-bit errors", ErrDamaged, err)
	}
	return fmt.Errorf("%w: %v", ErrDamaged, v)
}

// View implements kv.Store.
func (s *Store) View(f func(kv.Reader) error) error {
	if err := s.commits.Err(); err != nil {
		return err
	}
	return s.viewRecords(f, false)
}

// Update implements kv.Store.
func (s *Store) Update(ctx context.Context, f func(kv.Writer) error) error {
	return s.commits.Update(ctx, f)
}

// Stats implements kv.Store.
func (s *Store) Stats() kv.Stats {
	stats := s.commits.Stats()
	tree, values := s.FileBytes()
	stats.SizeBytes = tree + values + s.logged.Load()
	stats.FreeBytes = s.FreePageBytes() + max(0, values-s.liveValueBytes.Load())
	return stats
}

// IsCongested reports whether a slow disk has recently been unable to keep up with the updates, or would be unable
// to keep up with a burst of them because it must read the pages first.
func (s *Store) IsCongested() bool {
	return s.monitor.State() >= congestion.Congested || (s.opts.SlowDisk && s.warmer.IsCold())
}

// IsBottleneck reports whether that has lasted for minutes.
func (s *Store) IsBottleneck() bool { return s.monitor.State() == congestion.Bottleneck }

// ExceedsMemory reports whether the bbolt file is on a slow disk, and too large for the page cache. It does not access
// the disk.
func (s *Store) ExceedsMemory() bool {
	isSlow := s.opts.SlowDisk || s.warmer.IsTooLarge() // a cache can make the syncs of a hard disk fast
	exceeds := isSlow && s.opts.exceedsMemory(s.treeBytes.Load())
	if wasOutgrown := s.outgrown.Swap(exceeds); exceeds && !wasOutgrown {
		addProcessorsForPageFaults()
	}
	return exceeds
}

// faultingProcessors is the least GOMAXPROCS of a process whose store exceeds the memory.
const faultingProcessors = 16

// addProcessorsForPageFaults raises GOMAXPROCS, unless the operator has set it. Go's scheduler does not know that a
// goroutine waits for a page of the memory map, and leaves it its processor. On a machine with two cores, two readers
// would otherwise stop all other work for as long as they wait for the disk.
func addProcessorsForPageFaults() {
	if os.Getenv("GOMAXPROCS") == "" && runtime.GOMAXPROCS(0) < faultingProcessors {
		runtime.GOMAXPROCS(faultingProcessors)
	}
}

// NeedsPageCache reports whether the bbolt file is on a slow disk, and takes more than a quarter of the memory that it
// could use. Other files should then stay out of the page cache. It does not access the disk.
func (s *Store) NeedsPageCache() bool {
	isSlow := s.opts.SlowDisk || s.warmer.IsTooLarge()
	return isSlow && s.opts.exceedsMemory(4*s.treeBytes.Load())
}

// FileBytes returns the sizes of the bbolt file and of all value files.
func (s *Store) FileBytes() (tree, values int64) { return s.treeBytes.Load(), s.valueBytes.Load() }

// FreePageBytes returns the part of kv.Stats.FreeBytes that can be reused without a compaction.
func (s *Store) FreePageBytes() int64 { return s.freePageBytes.Load() }

// Revision returns a number that increases when a new snapshot becomes useful: after a commit that is not mere
// bookkeeping, and after a compaction, whose gain older snapshots withhold. It restarts at every Open.
func (s *Store) Revision() uint64 { return s.revision.Load() }

// TakeDamageReport reports whether the store has found a missing or damaged value file since the last call.
func (s *Store) TakeDamageReport() bool { return s.damageFound.Swap(false) }

// RemovedValueFiles returns the number of value files removed since Open.
func (s *Store) RemovedValueFiles() uint64 { return s.removedFiles.Load() }

// Close implements kv.Store. It checkpoints and removes the log, and writes the freelist.
//
// If the store exceeds the memory, a checkpoint can take minutes. One in the background therefore ends when the
// environment stops, and the last one after Options.CloseTimeout. The log then remains, and the next Open resumes it.
func (s *Store) Close() error {
	s.endGrace()

	// Commits are stopped before commitMu is taken, because the one in progress needs that lock to finish.
	err := s.commits.Close()
	s.readahead.stop()
	s.compactMu.Lock() // a compaction stops after its current step
	defer s.compactMu.Unlock()
	s.commitMu.Lock()
	defer s.commitMu.Unlock()

	if s.closed {
		return err
	}
	s.closed = true
	checkpointErr := s.checkpointTask.Wait()
	if err == nil && checkpointErr == nil {
		checkpointErr = s.runLastCheckpoint()
	}
	isPostponed := errors.Is(checkpointErr, errPostponed)
	if !isPostponed {
		err = errors.Join(err, checkpointErr)
	}
	if err == nil { // a postponed checkpoint may not have looked for minutes
		err = s.checkTreeUnchanged()
	}
	if err == nil && s.db.NoFreelistSync {
		err = s.writeFreelist()
	}

	s.views.close()
	if err == nil { // a tree that was rolled back may refer to the obsolete value files again
		s.runCleanups()
		err = s.finishValueFileRemovals()
	}

	// The log goes last, and only if every step has succeeded. Its absence tells the next Open that the file is
	// complete, so after a failure or a crash above it must still be there to be replayed.
	if err == nil && !isPostponed {
		err = (*commitEngine)(s).removeLog() // while the file lock is still held
	}
	return errors.Join(err, s.closeFiles(), s.dir.Close())
}

// runLastCheckpoint applies the remaining writes for Close, which holds commitMu.
func (s *Store) runLastCheckpoint() error {
	if err := cmp.Or((*commitEngine)(s).assertSealedSegmentsApplied(), s.log.CheckUnchanged()); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.opts.CloseTimeout)
	defer cancel()
	s.treeMu.Lock()
	s.treeCtx = ctx
	s.treeMu.Unlock()
	return (*commitEngine)(s).runCheckpoint((*commitEngine)(s).sealSegment())
}

func (s *Store) closeFiles() error {
	s.warmer.Stop()
	s.values.closeAll()
	err := s.db.Close()
	if s.log != nil {
		err = errors.Join(err, s.log.Close())
	}
	return err
}

// updateSizes refreshes the sizes that Stats returns. The caller holds treeMu.
func (s *Store) updateSizes() {
	_ = s.db.View(func(tx *bbolt.Tx) error { // fails only if the file is closed
		s.treeBytes.Store(tx.Size())
		return nil
	})
	st := s.db.Stats()
	s.freePageBytes.Store(int64(st.FreePageN+st.PendingPageN) * int64(s.db.Info().PageSize))

	var size, live int64
	for _, u := range s.usage {
		size, live = size+u.size, live+u.live
	}
	s.valueBytes.Store(size)
	s.liveValueBytes.Store(live)
	s.peakLiveBytes = max(s.peakLiveBytes, live)
}

// runCleanups releases the files that no view needs any more. The next Open removes those for which this fails.
func (s *Store) runCleanups() {
	for _, c := range s.views.takeDueCleanups() {
		if err := c.run(); err != nil {
			s.env.Warn("cannot remove an obsolete file of the metadata store", "err", err)
		}
	}
}
