package bolt

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	"granary/core/lib/kv"
	"granary/core/lib/kv/group"
	"granary/core/lib/kv/keysum"
	"granary/core/rt"
	"granary/prod/durable"
	"granary/prod/encryption"
	"granary/prod/wal"
)

// Options shape a store; start from DefaultOptions.
type Options struct {
	// Fsync waits for the disk at every commit. Without it a power cut may damage the whole store, not just
	// its end: for tests, and for data that may be lost.
	Fsync bool
	// FillPercent is how full a page is made when it is split, in percent, 10 to 100: high suits keys that
	// arrive in order, low suits random ones.
	FillPercent int
	// CheckpointBytes is the size of the writes, in memory, at which they are moved from the log into the
	// file. While that happens as many again may come. More means fewer bytes written for each.
	CheckpointBytes int64
	// VerifyBytes is the file size up to which Open verifies all keys and pages. A larger file is verified
	// only after a transaction has met damage in it.
	VerifyBytes int64
	// Encryption encrypts the values, but not the keys of the records. nil: nothing is encrypted. A file is
	// read as it was written: with the same one, or without any.
	Encryption *encryption.Key
	// LockTimeout is how long Open waits while another process uses the file. Zero waits for ever.
	LockTimeout time.Duration
	// Failed, if not nil, is called once, on a goroutine of the store, when the store fails. The process must
	// then end.
	Failed func(error)
}

// DefaultOptions returns what a daemon should use.
func DefaultOptions() Options {
	return Options{Fsync: true, FillPercent: 80, CheckpointBytes: 6 << 20, VerifyBytes: 64 << 20,
		LockTimeout: time.Second}
}

// mapBytes is the address space reserved for the file, which costs no memory; four times the size of a large
// file. Small ARM machines have 512 GiB of it.
const mapBytes = 128 << 30

// Validate reports every fault at once.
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

// valueKey returns the key of the values, nil if they are stored plain.
func (o Options) valueKey() *encryption.Key { return o.Encryption.For("metadata") }

// bucketName is the bucket with the records. Their values have the form of package keysum.
var bucketName = []byte("records")

// openBucket returns the bucket with the records.
func openBucket(tx *bbolt.Tx) (*bbolt.Bucket, error) {
	if bucket := tx.Bucket(bucketName); bucket != nil {
		return bucket, nil
	}
	if tx.Bucket([]byte("kv")) != nil {
		return nil, errors.New("the file has an older format, without checksums of its keys")
	}
	return nil, damaged("the bucket is missing")
}

// Store implements kv.Store.
type Store struct {
	env     rt.Env
	opts    Options
	key     *encryption.Key // of the values; nil: they are stored plain
	db      *bbolt.DB
	commits *group.Committer
	views   views

	turn     sync.Mutex // held by a commit, and to begin a checkpoint; guards the fields below
	log      *wal.Log
	position position
	running  *rt.Group // the last checkpoint
	closed   bool
	oldest   time.Duration // no write since the last checkpoint is older

	batch int // how many writes the next transaction of a checkpoint has at most

	size, free, logged atomic.Int64 // bytes: of the file and its free pages, after the last checkpoint; of
	// the log since then
}

// Open opens the store in the file at path, and the log beside it. It creates missing files.
//
// Errors: kv.ErrFailed if a file is damaged; an error that says so if another process uses them. Cost: some
// syncs; after a crash also the writes of the last minute, 12 MiB at most; see Options.VerifyBytes.
func Open(env rt.Env, path string, opts Options) (*Store, error) {
	if err := opts.Validate(); err != nil {
		return nil, err
	}
	s := &Store{env: env, opts: opts, key: opts.valueKey(), running: rt.NewGroup(env, env.Background()),
		batch: batchFirst}
	if err := s.openFile(path); err != nil {
		s.markIfDamaged(path, err)
		return nil, fmt.Errorf("kv: open %s: %w", path, err)
	}
	s.commits = group.New(env, (*engine)(s), func(err error) {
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
	mapped := max(mapBytes, 4*size)
	defer func() {
		if v := recover(); v != nil {
			err = damaged(v)
		}
	}()
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{
		Timeout:         s.opts.LockTimeout,
		NoSync:          !s.opts.Fsync,
		FreelistType:    bbolt.FreelistMapType,
		InitialMmapSize: int(mapped),
		MaxSize:         int(mapped), // a larger map would wait for the snapshot of views, for ever
	})
	if err != nil {
		return openError(err)
	}
	s.db = db
	if err = s.create(path); err == nil {
		err = (*engine)(s).recover(path)
	}
	if err == nil {
		err = s.views.init(db)
	}
	if err != nil {
		return errors.Join(err, s.closeFiles())
	}
	s.measure()
	return nil
}

// create makes the bucket and makes the file's name durable, unless the bucket exists.
func (s *Store) create(path string) error {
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
	return durable.SyncFolder(filepath.Dir(path))
}

// openError adds kinds and hints to bbolt's errors.
func openError(err error) error {
	switch {
	case errors.Is(err, berrors.ErrTimeout):
		return fmt.Errorf("the file is in use by another process: %w", err)
	case errors.Is(err, berrors.ErrInvalid), errors.Is(err, berrors.ErrChecksum),
		errors.Is(err, berrors.ErrVersionMismatch):
		return fmt.Errorf("%w: %w: this is no store, or a damaged one", kv.ErrFailed, err)
	}
	return err
}

// errDamaged is the kind of all errors that damaged returns.
var errDamaged = fmt.Errorf("%w: the file is damaged", kv.ErrFailed)

// damaged turns a fault of the file into an error: a panic of bbolt or of a read of the mapped file, or the
// result of a check.
func damaged(v any) error {
	if err, ok := v.(error); ok && errors.Is(err, keysum.ErrDamaged) {
		return fmt.Errorf("%w: %w: a start corrects single bits; if it fails, the node must sync again",
			errDamaged, err)
	}
	return fmt.Errorf("%w: %v: keep it, the node must sync again", errDamaged, v)
}

// View implements kv.Store.
func (s *Store) View(f func(kv.Reader) error) error {
	if err := s.commits.Err(); err != nil {
		return err
	}
	return (*engine)(s).View(f)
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

// Snapshot writes a consistent copy of the store that Open can read, without a log. Commits and views go on
// meanwhile; the file grows by the pages that checkpoints replace. begin, if not nil, gets the size of the
// copy first, and may refuse it.
func (s *Store) Snapshot(w io.Writer, begin func(bytes int64) error) error {
	if err := s.commits.Err(); err != nil {
		return err
	}
	if err := (*engine)(s).flush(); err != nil {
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

// Close implements kv.Store. It leaves one file, without a log.
func (s *Store) Close() error {
	err := s.commits.Close()
	s.turn.Lock()
	defer s.turn.Unlock()
	if s.closed {
		return err
	}
	s.closed = true
	if err = errors.Join(err, s.running.Wait()); err == nil {
		err = (*engine)(s).finish((*engine)(s).seal())
	}
	s.views.close()
	if err == nil {
		err = wal.Remove(s.db.Path()) // while the lock of the file is held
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

// measure updates the sizes that Stats returns. Call it only between transactions.
func (s *Store) measure() {
	info, err := os.Stat(s.db.Path())
	if err == nil {
		s.size.Store(info.Size())
	}
	st := s.db.Stats()
	s.free.Store(int64(st.FreePageN+st.PendingPageN) * int64(s.db.Info().PageSize))
}
