package durable

import (
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"granary/prod/internal/system/fdlimit"
)

// descriptorWait is how long the sync of a directory waits for a file descriptor.
const descriptorWait = 5 * time.Minute

// SyncFile makes a file's content and metadata durable, but not its directory entry. f must still be at the path
// under which it was opened.
func SyncFile(f *os.File) error { return run(Op{Path: f.Name()}, f.Sync) }

// SyncData is like SyncFile, but may skip metadata such as the modification time. That saves a journal commit if
// the file's size is unchanged.
func SyncData(f *os.File) error {
	return run(Op{Path: f.Name()}, func() error { return fdatasync(f) })
}

// SyncDir makes the entries of a directory durable.
func SyncDir(path string) error { return syncAndClose(os.Open, path) }

// SyncDir makes the entries of d, or of a directory below it, durable.
func (d Dir) SyncDir(path string) error { return syncAndClose(d.openSubdir, path) }

// syncAndClose waits for a file descriptor if there is none, because callers treat any error as a failed sync, which
// stops a disk or the node.
func syncAndClose(open func(string) (*os.File, error), path string) error {
	dir, err := open(path)
	for began := time.Now(); fdlimit.IsExhausted(err) && time.Since(began) < descriptorWait; {
		time.Sleep(10 * time.Millisecond)
		dir, err = open(path)
	}
	if err != nil {
		return err
	}
	return errors.Join(run(Op{Path: dir.Name()}, dir.Sync), dir.Close())
}

// SyncFileSystem flushes the file system that holds f, which is far cheaper than syncing millions of files. On
// Linux, it reports the write errors that have occurred there since f was opened.
func SyncFileSystem(f *os.File) error {
	return run(Op{Kind: FileSystemSync, Path: f.Name()}, func() error { return syncfs(f) })
}

// SyncWith calls a library's function that syncs the file at path.
func SyncWith(path string, sync func() error) error { return run(Op{Path: path}, sync) }

// Commit calls a library's function that changes the file at path. If the library's syncs are enabled, the change
// must be atomic, and must leave the whole file durable.
func Commit(path string, syncsEnabled bool, commit func() error) error {
	if !syncsEnabled {
		return commit()
	}
	return run(Op{Kind: AtomicCommit, Path: path}, commit)
}

// OpKind is the kind of an Op.
type OpKind int

// The kinds of operations.
const (
	PathSync       OpKind = iota // of a single file or directory
	FileSystemSync               // see SyncFileSystem
	AtomicCommit                 // see Commit
)

// Op describes an operation that makes data durable.
type Op struct {
	Kind OpKind
	Path string
}

// Interceptor is called instead of an operation, which it can carry out by calling perform. It must be safe for
// concurrent use.
type Interceptor func(op Op, perform func() error) error

var interceptor atomic.Pointer[Interceptor]

// Intercept passes all operations of this process to f, until stop is called. It is meant for tests, and panics if
// another Interceptor is installed.
func Intercept(f Interceptor) (stop func()) {
	if !interceptor.CompareAndSwap(nil, &f) {
		panic("durable: an interceptor is already installed")
	}
	return func() { interceptor.Store(nil) }
}

// ErrSyncFailed matches the error of every failed sync or Commit, for use with errors.Is. The page cache may then hold
// data that the disk lacks; see Dir.EvictTree.
var ErrSyncFailed = errors.New("a sync has failed")

// syncError marks an error as ErrSyncFailed, and keeps its text.
type syncError struct{ error }

// Unwrap returns the cause and ErrSyncFailed.
func (e syncError) Unwrap() []error { return []error{e.error, ErrSyncFailed} }

var (
	// syncGate is held for reading during each operation, and for writing by PauseSyncs.
	syncGate    sync.RWMutex
	failedSyncs atomic.Uint64
)

// SyncWatch notices the failed syncs of this process, including those whose errors their callers tolerate.
type SyncWatch struct{ failedBefore uint64 }

// WatchSyncs returns a SyncWatch that begins now.
func WatchSyncs() SyncWatch { return SyncWatch{failedSyncs.Load()} }

// HasFailed reports whether a sync has failed since the watch began.
func (w SyncWatch) HasFailed() bool { return failedSyncs.Load() != w.failedBefore }

// PauseSyncs makes all later syncs of this process wait until resume is called. It does not block: if a sync is
// running, whose outcome is unknown, it does nothing and ok is false.
func PauseSyncs() (resume func(), ok bool) {
	if !syncGate.TryLock() {
		return nil, false
	}
	return syncGate.Unlock, true
}

func run(op Op, perform func() error) (err error) {
	syncGate.RLock()
	defer syncGate.RUnlock()

	if f := interceptor.Load(); f != nil {
		err = (*f)(op, perform)
	} else {
		err = perform()
	}
	if err != nil {
		failedSyncs.Add(1)
		return syncError{err}
	}
	return nil
}
