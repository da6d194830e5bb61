package bolt

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	"granary/core/lib/kv"
	"granary/core/lib/kv/group"
	"granary/core/lib/kv/keysum"
	"granary/core/rt"
	"granary/prod/internal/durable"
	"granary/prod/internal/encryption"
	"granary/prod/wal"
)

// Options configures a Store. Start from DefaultOptions.
type Options struct {
	// Fsync syncs every commit to disk. Without it, a power failure can corrupt the whole store, not only the
	// latest writes, so disable it only for tests and disposable data.
	Fsync bool
	// FillPercent is the fill level at which bbolt splits pages, from 10 to 100. High values suit sequential
	// keys, and low values suit random keys.
	FillPercent int
	// CheckpointBytes is the size of the in-memory writes that triggers a checkpoint into the bbolt file. The
	// same amount can accumulate again during the checkpoint. Larger values reduce write amplification.
	CheckpointBytes int64
	// VerifyBytes is the file size up to which Open verifies all keys and pages. A larger file is verified
	// only after a transaction has detected corruption in it.
	VerifyBytes int64
	// Encryption, if not nil, encrypts the values of the records, but not their keys. A file must always be
	// opened with the setting that it was written with.
	Encryption *encryption.Key
	// LockTimeout is how long Open waits for another process to release the file. Zero means no timeout.
	LockTimeout time.Duration
	// Failed, if not nil, is called once when the store fails, on one of the store's goroutines. The process
	// must then exit.
	Failed func(error)
}

// DefaultOptions returns the options for production use.
func DefaultOptions() Options {
	return Options{Fsync: true, FillPercent: 80, CheckpointBytes: 6 << 20, VerifyBytes: 64 << 20,
		LockTimeout: time.Second}
}

// mmapBytes is the minimum address space reserved for the file; a large file gets four times its size. The
// reservation uses no memory. Small ARM machines have only 512 GiB of address space.
const mmapBytes = 128 << 30

// Validate reports all invalid options at once.
func (o Options) Validate() error {
	var errs []error
	if o.FillPercent < 10 || o.FillPercent > 100 {
		errs = append(errs, fmt.Errorf("bolt: FillPercent %d, want 10 to 100", o.FillPercent))
	}
	if o.CheckpointBytes <= 0 {
		errs = append(errs, fmt.Errorf("bolt: CheckpointBytes %d, want more than 0", o.CheckpointBytes))
	}
	return errors.Join(errs...)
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
	if tx.Bucket([]byte("kv")) != nil {
		return nil, errors.New("the file has an older format without key checksums")
	}
	return nil, newDamageError("the bucket is missing")
}

// Store implements kv.Store with a bbolt file and a write-ahead log. Committed writes stay in the log and in
// memory until a checkpoint moves them into the file.
type Store struct {
	env     rt.Env
	opts    Options
	key     *encryption.Key // encrypts values; nil if encryption is disabled
	db      *bbolt.DB
	commits *group.Committer
	views   viewManager

	commitMu       sync.Mutex // held during a commit and to start a checkpoint; guards the fields below
	log            *wal.Log
	position       logPosition
	checkpointTask *rt.Group // the most recent checkpoint
	closed         bool
	oldestWrite    time.Duration // lower bound on the time of the writes since the last checkpoint

	batchSize int // maximum number of writes in the next checkpoint transaction

	size, free, logged atomic.Int64 // size of the file and of its free pages at the last checkpoint, in bytes;
	// logged is the number of bytes appended to the write-ahead log since then
}

// Open opens the store in the file at path and its write-ahead log. It creates missing files.
//
// Errors: ErrDamaged if a file is corrupt, or a lock timeout if another process has the store open.
//
// Cost: a few syncs, plus verification (see Options.VerifyBytes). After a crash, Open also replays the last
// minute of writes, at most 12 MiB.
func Open(env rt.Env, path string, opts Options) (*Store, error) {
	if err := opts.Validate(); err != nil {
		return nil, err
	}
	s := &Store{env: env, opts: opts, key: opts.valueKey(), checkpointTask: rt.NewGroup(env, env.Background()),
		batchSize: batchInitial}
	if err := s.openFile(path); err != nil {
		s.markIfDamaged(path, err)
		return nil, fmt.Errorf("kv: open %s: %w", path, err)
	}
	s.commits = group.New(env, (*commitEngine)(s), func(err error) {
		if s.markIfDamaged(path, err); opts.Failed != nil {
			opts.Failed(err)
		}
	})
	return s, nil
}

func (s *Store) openFile(path string) (err error) {
	size, err := fileSize(path)
	if err == nil {
		err = s.verifyFile(path, size)
	}
	if err != nil {
		return err
	}
	mapped := max(mmapBytes, 4*size)
	defer func() {
		if v := recover(); v != nil {
			err = newDamageError(v)
		}
	}()
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{
		Timeout:         s.opts.LockTimeout,
		NoSync:          !s.opts.Fsync,
		FreelistType:    bbolt.FreelistMapType,
		InitialMmapSize: int(mapped),
		MaxSize:         int(mapped), // remapping would wait forever for the read transaction that viewManager holds
	})
	if err != nil {
		return explainOpenError(err)
	}
	s.db = db
	if err = s.ensureRecordsBucket(path); err == nil {
		err = (*commitEngine)(s).replayLog(path)
	}
	if err == nil {
		err = s.views.init(db)
	}
	if err != nil {
		return errors.Join(err, s.closeFiles())
	}
	s.updateSizes()
	return nil
}

// ensureRecordsBucket initializes a new file: it creates the records bucket and syncs the directory. For an existing
// store, it only checks that the bucket is present.
func (s *Store) ensureRecordsBucket(path string) error {
	fresh := false
	err := s.db.View(func(tx *bbolt.Tx) error {
		first, _ := tx.Cursor().First()
		if fresh = first == nil; fresh {
			return nil
		}
		_, err := openBucket(tx)
		return err
	})
	if err != nil || !fresh {
		return err
	}
	err = s.db.Update(func(tx *bbolt.Tx) error {
		_, err := tx.CreateBucket(bucketName)
		return err
	})
	if err != nil || !s.opts.Fsync {
		return err
	}
	return durable.SyncDir(filepath.Dir(path))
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
// mapped file, or the result of an integrity check.
func newDamageError(v any) error {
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
	return (*commitEngine)(s).View(f)
}

// Update implements kv.Store.
func (s *Store) Update(ctx context.Context, f func(kv.Writer) error) error {
	return s.commits.Update(ctx, f)
}

// Stats implements kv.Store.
func (s *Store) Stats() kv.Stats {
	stats := s.commits.Stats()
	stats.SizeBytes, stats.FreeBytes = s.size.Load()+s.logged.Load(), s.free.Load()
	return stats
}

// WriteSnapshot writes a consistent copy of the store, as a single file that Open can read. Commits and views
// continue meanwhile, and the store's file grows because pages replaced by checkpoints cannot be reused. If
// begin is not nil, it is first called with the size of the copy, and can abort the snapshot by returning an
// error.
func (s *Store) WriteSnapshot(w io.Writer, begin func(bytes int64) error) error {
	if err := s.commits.Err(); err != nil {
		return err
	}
	if err := (*commitEngine)(s).checkpointAndWait(); err != nil {
		return err
	}
	snap, _, err := s.views.acquire()
	if err != nil {
		return err
	}
	defer s.views.release(snap)
	if begin != nil {
		if err := begin(snap.tx.Size()); err != nil {
			return err
		}
	}
	if _, err := snap.tx.WriteTo(w); err != nil {
		return fmt.Errorf("kv: snapshot: %w", err)
	}
	return nil
}

// Close implements kv.Store. It checkpoints and removes the log, so a cleanly closed store is a single file.
func (s *Store) Close() error {
	err := s.commits.Close()
	s.commitMu.Lock()
	defer s.commitMu.Unlock()
	if s.closed {
		return err
	}
	s.closed = true
	if err = errors.Join(err, s.checkpointTask.Wait()); err == nil {
		err = (*commitEngine)(s).runCheckpoint((*commitEngine)(s).sealSegment())
	}
	s.views.close()
	if err == nil {
		err = wal.RemoveFiles(s.db.Path()) // while the file lock is still held
	}
	return errors.Join(err, s.closeFiles())
}

func (s *Store) closeFiles() error {
	err := s.db.Close()
	if s.log != nil {
		err = errors.Join(err, s.log.Close())
	}
	return err
}

// updateSizes refreshes the sizes that Stats returns. Call it only between write transactions.
func (s *Store) updateSizes() {
	info, err := os.Stat(s.db.Path())
	if err == nil {
		s.size.Store(info.Size())
	}
	st := s.db.Stats()
	s.free.Store(int64(st.FreePageN+st.PendingPageN) * int64(s.db.Info().PageSize))
}
