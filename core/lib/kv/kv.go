// Package kv is the ordered transactional store of a node's metadata. It defines the interface that all
// engines implement. Package memkv is an engine in memory that can crash like a real one. Package kvtest is
// the suite that every engine passes. Package group is the group commit that engines share, and overlay has
// the writes of an uncommitted transaction. Package keysum detects damaged keys.
//
// Keys and values are byte strings, ordered by the bytes of the key. One key space holds all metadata of a
// node. Callers divide it by prefixes.
//
// Functions given to View and Update obey two rules. They do not wait, not even for a lock that another task
// holds while it waits. And they open no other transaction, not even a View inside a View. Else the store of
// production would deadlock. Under the simulator the engine in memory detects both faults.
package kv

import (
	"bytes"
	"context"
	"errors"
	"math"
)

// Kinds of errors of every engine, for errors.Is.
var (
	// ErrClosed means that the store was closed.
	ErrClosed = errors.New("store closed")
	// ErrFailed means that a commit could not be made durable, or that the stored data is damaged. The store
	// refuses all further calls, since a repeated sync may report a success that is none. The node must stop.
	ErrFailed = errors.New("store failed")
)

// Limits of every engine.
const (
	// KeyMax is the longest key, in bytes.
	KeyMax = 4096
	// ValueMax is the longest value, in bytes.
	ValueMax = 16 << 20
)

// Store is one node's local store. Safe for concurrent use.
type Store interface {
	// View runs f on a snapshot of the committed state, which is durable. f must be short and must not wait.
	// Slices from the Reader are valid until f returns. View returns f's error. A panic in f passes through.
	// Errors: ErrClosed, ErrFailed.
	View(f func(Reader) error) error

	// Update runs f in the next commit and returns when that commit is durable. f sees the effects of all
	// updates before it. If f returns an error or panics, none of its writes is applied, and Update returns
	// the error. Other updates of the same commit are not affected.
	//
	// f must be short and must not wait. It runs at most once, on a task of the store. If ctx ends before f
	// has begun, Update returns ctx's error and f never runs. Once f has begun, Update waits for the commit
	// regardless of ctx, so f may write to the caller's variables. A caller that must meet a deadline while
	// the disk is slow calls Update through rt.Await.
	//
	// Errors: ErrClosed, ErrFailed, ctx's, f's, and rt.PanicError.
	Update(ctx context.Context, f func(Writer) error) error

	// Stats describes the store at this moment.
	Stats() Stats

	// Close waits for running transactions and releases the store. Later calls return ErrClosed.
	Close() error
}

// Reader reads a snapshot. Callers must not change the returned slices, nor keep them after the transaction.
type Reader interface {
	// Get returns the value of key, nil if there is none. A present empty value is non-nil.
	Get(key []byte) []byte
	// Ascend calls f for every key in [start, end) in ascending order until f returns false. A nil end means
	// no upper bound. f must not write.
	Ascend(start, end []byte, f func(key, value []byte) bool)
	// Descend calls f for every key in [start, end) in descending order until f returns false.
	Descend(start, end []byte, f func(key, value []byte) bool)
}

// Writer reads and changes the store inside an Update. It keeps no reference to its arguments.
type Writer interface {
	Reader
	// Put sets key to value. It panics if either exceeds its limit, or if key is empty.
	Put(key, value []byte)
	// Delete removes key; an absent key is no error.
	Delete(key []byte)
}

// Keys returns the keys in [start, end), in order. The caller may write while it iterates over them.
func Keys(r Reader, start, end []byte) (keys [][]byte) {
	r.Ascend(start, end, func(k, _ []byte) bool {
		keys = append(keys, bytes.Clone(k))
		return true
	})
	return keys
}

// PrefixEnd returns the first key after every key that begins with prefix, nil if there is none.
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

// Stats describes a store.
type Stats struct {
	SizeBytes int64 // of the file or image, free pages included
	FreeBytes int64 // inside SizeBytes, reusable
	Commits   int64 // since open
	Updates   int64 // since open; Updates/Commits is the mean group size
	Queued    int   // updates waiting for the next commit
}
