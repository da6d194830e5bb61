// Package kv defines the interface of the ordered, transactional key-value store that holds a node's
// metadata.
//
// Subpackage memkv is an in-memory engine that can simulate crashes, and kvtest is the conformance suite for
// engines. The engines share group (group commit), overlay (the writes of an uncommitted transaction) and
// keysum (detection of corrupted keys).
//
// Keys and values are byte strings, and keys are ordered bytewise. All metadata of a node shares one key
// space, which callers partition by prefix.
//
// Functions passed to View and Update must obey two rules, or the production store would deadlock. They must
// not block, not even on a lock that another task holds while blocking. And they must not open another
// transaction, not even a View inside a View. In the simulator, memkv detects both violations.
//
// This package is part of granary's public API.
package kv

import (
	"bytes"
	"context"
	"errors"
	"math"
)

// Error kinds returned by every engine, for use with errors.Is.
var (
	// ErrClosed means that the store was closed.
	ErrClosed = errors.New("store closed")
	// ErrFailed means that a commit could not be made durable or that the stored data is corrupted. The store
	// rejects all further calls, because a retried fsync may falsely report success. The node must stop.
	ErrFailed = errors.New("store failed")
)

// Size limits that apply to every engine.
const (
	// KeyMax is the maximum length of a key, in bytes.
	KeyMax = 4096
	// ValueMax is the maximum length of a value, in bytes.
	ValueMax = 16 << 20
)

// Store is a node's local metadata store. It is safe for concurrent use.
type Store interface {
	// View runs f on a snapshot of the committed, durable state and returns f's error. f must be short and
	// must not block. Slices from the Reader are valid until f returns. A panic in f is propagated.
	//
	// Errors: ErrClosed, ErrFailed.
	View(f func(Reader) error) error

	// Update runs f as part of the next commit and returns when that commit is durable. f sees the effects of
	// all earlier updates. If f returns an error or panics, its writes are discarded and Update returns the
	// error; other updates in the same commit are unaffected.
	//
	// f must be short and must not block. It runs at most once, on a task of the store. If ctx is done before
	// f starts, Update returns ctx's error and f never runs. Once f has started, Update waits for the commit
	// regardless of ctx, so f may write to the caller's variables. To meet a deadline even on a slow disk,
	// call Update through rt.Await.
	//
	// Errors: ErrClosed, ErrFailed, rt.PanicError, and the errors of ctx and f.
	Update(ctx context.Context, f func(Writer) error) error

	// Stats returns the store's current size and commit counters.
	Stats() Stats

	// Close waits for running transactions and releases the store. Later calls return ErrClosed.
	Close() error
}

// Reader reads from a snapshot. Callers must not modify the returned slices or retain them after the
// transaction.
//
// If the disk fails to read the value of a table row, an engine may return codec.NewReadErrorPlaceholder in its place
// instead of failing. The next read of that key may succeed, even in the same transaction.
type Reader interface {
	// Get returns the value of key, or nil if the key is absent. An empty value is returned as a non-nil
	// slice.
	Get(key []byte) []byte
	// Ascend calls f for every key in [start, end) in ascending order until f returns false. A nil end means
	// no upper bound. f must not write.
	Ascend(start, end []byte, f func(key, value []byte) bool)
	// AscendKeys is like Ascend, but does not read the values. A large value can cost a disk access.
	AscendKeys(start, end []byte, f func(key []byte) bool)
	// Descend calls f for every key in [start, end) in descending order until f returns false.
	Descend(start, end []byte, f func(key, value []byte) bool)
}

// Writer reads and modifies the store inside an Update. It does not retain its arguments.
type Writer interface {
	Reader
	// Put sets key to value. It panics if either exceeds its limit, or if key is empty.
	Put(key, value []byte)
	// Delete removes key. Deleting an absent key is a no-op.
	Delete(key []byte)
	// Try runs f as a nested transaction: if f returns an error, the writes that it made are discarded, and Try
	// returns the error. It does not read the values that f replaces.
	Try(f func() error) error
}

// Ascend calls Reader.Ascend in a view of its own.
func Ascend(s Store, start, end []byte, f func(key, value []byte) bool) error {
	return s.View(func(r Reader) error {
		r.Ascend(start, end, f)
		return nil
	})
}

// Keys returns copies of the keys in [start, end) in ascending order, so the caller may write while iterating
// over them.
func Keys(r Reader, start, end []byte) (keys [][]byte) {
	r.AscendKeys(start, end, func(k []byte) bool {
		keys = append(keys, bytes.Clone(k))
		return true
	})
	return keys
}

// FirstKey returns a copy of the lowest key in [start, end), or nil if there is none.
func FirstKey(r Reader, start, end []byte) (first []byte) {
	r.AscendKeys(start, end, func(k []byte) bool {
		first = bytes.Clone(k)
		return false
	})
	return first
}

// UnorderedScanner is a Reader that can read all of its records faster if their order does not matter.
type UnorderedScanner interface {
	// ScanUnordered calls f once for every record. The slices are valid only until f returns. value is nil if the
	// reader was set up to omit values that are expensive to read.
	ScanUnordered(f func(key, value []byte))
}

// ScanUnordered calls f for every record of r, as described for UnorderedScanner. Other readers use key order.
func ScanUnordered(r Reader, f func(key, value []byte)) {
	if s, ok := r.(UnorderedScanner); ok {
		s.ScanUnordered(f)
		return
	}
	r.Ascend(nil, nil, func(key, value []byte) bool {
		f(key, value)
		return true
	})
}

// PrefixEnd returns the exclusive upper bound of the keys that start with prefix, or nil if there is no such
// bound.
func PrefixEnd(prefix []byte) []byte {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] < math.MaxUint8 {
			end := bytes.Clone(prefix[:i+1])
			end[i]++
			return end
		}
	}
	return nil
}

// DeleteRange removes the keys in [start, end).
func DeleteRange(w Writer, start, end []byte) {
	for _, k := range Keys(w, start, end) {
		w.Delete(k)
	}
}

// Stats reports the size and commit counters of a store.
type Stats struct {
	SizeBytes int64 // size of the files or the image, including unused space
	FreeBytes int64 // the part of SizeBytes that can be reused or reclaimed
	Commits   int64 // commits since the store was opened
	Updates   int64 // updates since it was opened; Updates/Commits is the mean group size
	Queued    int   // updates waiting for the next commit
}
