package durable

import (
	"errors"
	"os"
	"sync/atomic"
	"time"

	"granary/prod/internal/fdlimit"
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

func run(op Op, perform func() error) error {
	if f := interceptor.Load(); f != nil {
		return (*f)(op, perform)
	}
	return perform()
}
