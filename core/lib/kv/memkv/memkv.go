// Package memkv is an in-memory kv engine that can simulate crashes. It is the metadata store of every
// simulated node.
//
// A DiskImage holds the contents of the simulated disk and outlives the node: Open creates a store on it, and
// a killed node simply abandons it. The next Open recovers the last durable commit, and possibly the commit
// that was in flight, which is legal because that commit was never acknowledged. Commits take virtual time,
// and a sync can fail.
//
// The trees are copy-on-write, so a snapshot is free and the cost of a commit is proportional to its changes.
//
// In the simulator, a transaction that blocks or opens another transaction panics with rt.Broken, because the
// production engine would deadlock. After some transactions the engine overwrites the slices that it
// returned, so code that retains a slice reads garbage, as it would from a reused page.
//
// This package is part of granary's public API.
package memkv

import (
	"bytes"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/tidwall/btree"

	"granary/core/lib/kv"
	"granary/core/lib/kv/group"
	"granary/core/lib/kv/keysum"
	"granary/core/lib/kv/overlay"
	"granary/core/rt"
)

// record is an immutable key-value pair.
type record struct{ key, value []byte }

// tree stores pointers to records, which keeps copy-on-write cheap.
type tree = btree.BTreeG[*record]

func newTree() *tree {
	return btree.NewBTreeGOptions(func(a, b *record) bool { return bytes.Compare(a.key, b.key) < 0 },
		btree.Options{NoLocks: true, Degree: 16})
}

// snapshot is the immutable content of a store after a commit.
type snapshot struct {
	tree  *tree
	bytes int64
}

// DiskImage is the durable state of one store. It is not safe for concurrent use, except through the store that
// has it open.
type DiskImage struct {
	durable  snapshot
	inFlight snapshot // result of the commit in progress, if its tree is non-nil
	// inFlightKeys lists the keys that the commit in progress writes or deletes, if Options.OnDurable is set.
	inFlightKeys [][]byte
	owner        *Store
	// flippedKeys maps records to their corrupted keys; see FlipKeyBitFrom.
	flippedKeys map[*record][]byte
	// failingReads has the records whose values cannot be read; see FailReads.
	failingReads map[*record]bool
}

// NewDiskImage returns an empty image.
func NewDiskImage() *DiskImage { return &DiskImage{durable: snapshot{tree: newTree()}} }

// Copy returns an independent image of the durable state, like a backup taken now.
// Cost: O(1).
func (i *DiskImage) Copy() *DiskImage {
	return &DiskImage{durable: snapshot{tree: i.durable.tree.Copy(), bytes: i.durable.bytes}}
}

// Reader returns a reader of the current durable state, for checkers that inspect a store from outside its
// node. It does not see later commits.
func (i *DiskImage) Reader() kv.Reader { return &snapshotReader{tree: i.durable.tree} }

// FlipValueBitFrom simulates bit rot by flipping one bit in the value of a random record among those with
// keys >= from, using draw as the source of randomness. An open store sees the change. It reports false if
// there is no such record or its value is empty.
func (i *DiskImage) FlipValueBitFrom(from []byte, draw func() uint64) bool {
	p := i.randomRecord(from, draw)
	if p == nil || len(p.value) == 0 {
		return false
	}
	flipped := &record{key: p.key, value: flipBit(p.value, draw)}
	i.durable.tree.Set(flipped)
	if next := i.inFlight.tree; next != nil {
		if q, ok := next.Get(p); ok && q == p { // not modified by the commit in progress
			next.Set(flipped)
		}
	}
	return true
}

// FailReads simulates read errors. Stores on the image get a placeholder for the present value of key, until it is
// overwritten or RestoreReads is called. The value stays intact, and Reader and Copy still see it.
func (i *DiskImage) FailReads(key []byte) {
	if i.failingReads == nil {
		i.failingReads = map[*record]bool{}
	}
	if p, found := i.durable.tree.Get(&record{key: key}); found {
		i.failingReads[p] = true
	}
}

// RestoreReads ends the effect of all calls of FailReads.
func (i *DiskImage) RestoreReads() { i.failingReads = nil }

// randomRecord returns a random record with a key >= from, or nil if there is none.
func (i *DiskImage) randomRecord(from []byte, draw func() uint64) *record {
	n, below := i.durable.tree.Len(), 0
	i.durable.tree.Scan(func(p *record) bool {
		if bytes.Compare(p.key, from) < 0 {
			below++
			return true
		}
		return false
	})
	if n == below {
		return nil
	}
	p, _ := i.durable.tree.GetAt(below + int(draw()%uint64(n-below)))
	return p
}

// flipBit returns a copy of b with one random bit flipped.
func flipBit(b []byte, draw func() uint64) []byte {
	b = bytes.Clone(b)
	bit := draw() % uint64(8*len(b))
	b[bit/8] ^= 1 << (bit % 8)
	return b
}

// Options configures a store. With the zero value, commits take no time and never fail.
type Options struct {
	// Latency returns the duration of a commit, given its number of writes and their size in bytes. If nil,
	// commits take no time.
	Latency func(writes int, bytes int64) time.Duration
	// Sync, if not nil, is called at the end of every commit. An error fails the store, like a failed fsync;
	// the next Open may or may not recover that commit.
	Sync func() error
	// OnFailure, if not nil, is called once when the store fails; the node must then stop.
	OnFailure func(error)
	// OnCommit, if not nil, is called for each key that a commit has written or deleted, once the whole commit is
	// durable. It must not block or use the store.
	OnCommit func(key []byte)
	// OnDurable, if not nil, is called once for each commit that has become durable, with the previous content of the
	// image and the keys that the commit has written or deleted. Unlike OnCommit, it is also called by an Open that
	// recovers the commit in flight. It must not block, use the store or retain keys.
	OnDurable func(before kv.Reader, keys [][]byte)
}

// Store implements kv.Store over a DiskImage.
type Store struct {
	env       rt.Env
	image     *DiskImage
	opts      Options
	committer *group.Committer

	tx      rt.Locker // held during a transaction, so that the runtime detects blocking
	visible snapshot
	size    atomic.Int64 // size of visible, in bytes
}

// Open opens a store on the image. Any previous store on the image must have been closed or killed with its
// node; otherwise its commits panic.
func Open(env rt.Env, image *DiskImage, opts Options) *Store {
	if image.inFlight.tree != nil {
		if survives := env.Buggify("kv: the commit in flight survives the crash", 0.5); survives {
			image.finishCommit(opts.OnDurable)
		}
		image.inFlight = snapshot{}
	}
	image.flippedKeys = nil // the production engine corrects these on open
	s := &Store{env: env, image: image, opts: opts, tx: env.NewLock(), visible: image.durable}
	image.owner = s
	s.size.Store(s.visible.bytes)
	s.committer = group.New(env, (*engine)(s), opts.OnFailure)
	return s
}

// finishCommit makes the commit in progress durable.
func (i *DiskImage) finishCommit(onDurable func(before kv.Reader, keys [][]byte)) {
	before := i.Reader()
	i.durable, i.inFlight = i.inFlight, snapshot{}
	if onDurable != nil {
		onDurable(before, i.inFlightKeys)
	}
}

// View implements kv.Store.
func (s *Store) View(f func(kv.Reader) error) error {
	if err := s.committer.Err(); err != nil {
		return err
	}
	return (*engine)(s).View(f)
}

// Update implements kv.Store.
func (s *Store) Update(ctx context.Context, f func(kv.Writer) error) error {
	return s.committer.Update(ctx, f)
}

// Stats implements kv.Store.
func (s *Store) Stats() kv.Stats {
	stats := s.committer.Stats()
	stats.SizeBytes = s.size.Load()
	return stats
}

// Close implements kv.Store.
func (s *Store) Close() error {
	err := s.committer.Close()
	s.tx.Lock() // waits for the last View
	defer s.tx.Unlock()
	return err
}

// engine is the view of a Store that implements group.Engine.
type engine Store

// View runs f on the last committed snapshot. If f encounters a corrupted key, the store fails permanently.
func (e *engine) View(f func(kv.Reader) error) error {
	err := e.runView(f)
	if errors.Is(err, keysum.ErrDamaged) {
		e.env.Sometimes("kv: a transaction met a damaged key", true)
		e.committer.Fail(err)
	}
	return err
}

func (e *engine) runView(f func(kv.Reader) error) error {
	scribble := e.env.Buggify("kv: scribble over what a transaction read", 0.1)
	e.tx.Lock()
	defer e.tx.Unlock()
	r := &snapshotReader{tree: e.visible.tree, scribble: scribble, failingReads: e.image.failingReads}
	defer r.invalidate()
	if flipped := e.image.flippedKeys; flipped != nil {
		return viewVerified(r, flipped, f)
	}
	return f(r)
}

// Commit applies the writes to a copy of the snapshot, simulates the commit latency and the sync, and then
// makes the result durable and visible.
func (e *engine) Commit(ctx context.Context, writes *overlay.Overlay) error {
	if e.image.owner != (*Store)(e) {
		rt.Break("kv image opened again while a store still commits to it")
	}
	next := e.applyWrites(writes)
	e.image.inFlight, e.image.inFlightKeys = next, e.image.inFlightKeys[:0]
	if e.opts.OnDurable != nil {
		writes.Each(func(w overlay.Write) { e.image.inFlightKeys = append(e.image.inFlightKeys, w.Key) })
	}
	if e.opts.Latency != nil {
		if d := e.opts.Latency(writes.Len(), writes.Bytes()); d > 0 {
			if err := e.env.Sleep(ctx, d); err != nil {
				return err
			}
		}
	}

	if e.opts.Sync != nil {
		if err := e.opts.Sync(); err != nil {
			return err
		}
	}

	e.image.finishCommit(e.opts.OnDurable)
	if e.opts.OnCommit != nil {
		writes.Each(func(w overlay.Write) { e.opts.OnCommit(w.Key) })
	}

	e.tx.Lock()
	defer e.tx.Unlock()
	e.visible = next
	e.size.Store(next.bytes)
	return nil
}

// applyWrites returns a copy of the visible snapshot with the writes applied.
func (e *engine) applyWrites(writes *overlay.Overlay) snapshot {
	next := snapshot{tree: e.visible.tree.Copy(), bytes: e.visible.bytes}
	writes.Each(func(w overlay.Write) {
		var old *record
		var found bool
		if w.Value == nil {
			old, found = next.tree.Delete(&record{key: w.Key})
		} else {
			old, found = next.tree.Set(&record{key: w.Key, value: w.Value})
			next.bytes += int64(len(w.Key) + len(w.Value))
		}
		if found {
			next.bytes -= int64(len(old.key) + len(old.value))
		}
	})
	return next
}
