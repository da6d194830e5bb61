// Package memkv is the kv engine in memory. It is the store of every simulated node, and can crash like a
// real one.
//
// An Image is the content of the simulated disk. It outlives the node: Open makes a store of it, and a killed
// node simply leaves it. The next Open finds the last durable commit. It may also find the commit that was in
// flight, which is legal since no caller got an answer. Commits take virtual time, and a sync can fail.
//
// The trees are copy-on-write. So a snapshot costs nothing, and a commit only its changes.
//
// Under the simulator, a transaction that waits or opens another one panics with rt.Broken, since the engine
// of production would deadlock. For some transactions the engine overwrites the returned slices when they
// end. Code that keeps one then reads garbage, as from a reused page.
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

// pair is a key with its value. Neither is ever changed.
type pair struct{ key, value []byte }

// tree holds pointers, so that a commit copies little.
type tree = btree.BTreeG[*pair]

func newTree() *tree {
	return btree.NewBTreeGOptions(func(a, b *pair) bool { return bytes.Compare(a.key, b.key) < 0 },
		btree.Options{NoLocks: true, Degree: 16})
}

// state is the content of a store after a commit. It is never changed, only replaced.
type state struct {
	tree  *tree
	bytes int64
}

// Image is the durable state of one store. Not safe for concurrent use, except by the store that has it open.
type Image struct {
	durable  state
	inFlight state // of the commit in progress; its tree is nil if there is none
	owner    *Store
	// flippedKeys has the keys that records show instead of their own; see FlipKeyBitFrom.
	flippedKeys map[*pair][]byte
}

// NewImage returns an empty image.
func NewImage() *Image { return &Image{durable: state{tree: newTree()}} }

// Copy returns an independent image of the durable state, like a backup taken now.
// Cost: O(1).
func (m *Image) Copy() *Image {
	return &Image{durable: state{tree: m.durable.tree.Copy(), bytes: m.durable.bytes}}
}

// Reader reads the current durable state, for checkers that inspect a store from outside. It does not see
// later commits.
func (m *Image) Reader() kv.Reader { return &reader{tree: m.durable.tree} }

// FlipBit flips one bit in the value of a record that draw chooses, like bit rot. The store that has the
// image open sees the change. It reports false if there is no such record.
func (m *Image) FlipBit(draw func() uint64) bool {
	return m.FlipBitFrom(nil, draw)
}

// FlipBitFrom is FlipBit among the records with keys >= from.
func (m *Image) FlipBitFrom(from []byte, draw func() uint64) bool {
	p := m.pick(from, draw)
	if p == nil || len(p.value) == 0 {
		return false
	}
	flipped := &pair{key: p.key, value: flipBit(p.value, draw)}
	m.durable.tree.Set(flipped)
	if next := m.inFlight.tree; next != nil {
		if q, ok := next.Get(p); ok && q == p { // the commit in progress does not change the record
			next.Set(flipped)
		}
	}
	return true
}

// pick returns the record that draw chooses among those with keys >= from; nil if there is none.
func (m *Image) pick(from []byte, draw func() uint64) *pair {
	n, below := m.durable.tree.Len(), 0
	m.durable.tree.Scan(func(p *pair) bool {
		if bytes.Compare(p.key, from) < 0 {
			below++
			return true
		}
		return false
	})
	if n == below {
		return nil
	}
	p, _ := m.durable.tree.GetAt(below + int(draw()%uint64(n-below)))
	return p
}

// flipBit returns a copy of b in which the bit that draw chooses is flipped.
func flipBit(b []byte, draw func() uint64) []byte {
	b = bytes.Clone(b)
	bit := draw() % uint64(8*len(b))
	b[bit/8] ^= 1 << (bit % 8)
	return b
}

// Options configure a store. The zero value commits at once and never fails.
type Options struct {
	// Latency returns the duration of a commit by its number of writes, and of bytes in keys and values. nil:
	// none.
	Latency func(writes int, bytes int64) time.Duration
	// Sync is called at the end of every commit. An error fails the store, as a failed fsync does. The next
	// Open may or may not find that commit. nil: no sync fails.
	Sync func() error
	// Failed, if not nil, is called once when the store fails; the node must then stop.
	Failed func(error)
}

// Store implements kv.Store over an Image.
type Store struct {
	env     rt.Env
	image   *Image
	opts    Options
	commits *group.Committer

	tx      rt.Locker // held while a transaction's function runs, so that the runtime notices it waiting
	visible state
	size    atomic.Int64 // of visible, in bytes
}

// Open makes a store of the image. A store that had it open before must be closed, or killed with its node;
// else its commits panic.
func Open(env rt.Env, image *Image, opts Options) *Store {
	if image.inFlight.tree != nil {
		if survives := env.Buggify("kv: the commit in flight survives the crash", 0.5); survives {
			image.durable = image.inFlight
		}
		image.inFlight = state{}
	}
	image.flippedKeys = nil // as the engine of production corrects them
	s := &Store{env: env, image: image, opts: opts, tx: env.NewLock(), visible: image.durable}
	image.owner = s
	s.size.Store(s.visible.bytes)
	s.commits = group.New(env, (*engine)(s), opts.Failed)
	return s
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
	stats.SizeBytes = s.size.Load()
	return stats
}

// Close implements kv.Store.
func (s *Store) Close() error {
	err := s.commits.Close()
	s.tx.Lock() // waits for the last View
	defer s.tx.Unlock()
	return err
}

// engine is the Store's interface to its committer.
type engine Store

// View implements group.Engine.
func (s *engine) View(f func(kv.Reader) error) error {
	err := s.view(f)
	if errors.Is(err, keysum.ErrDamaged) {
		s.env.Sometimes("kv: a transaction met a damaged key", true)
		s.commits.Fail(err)
	}
	return err
}

func (s *engine) view(f func(kv.Reader) error) error {
	scribble := s.env.Buggify("kv: scribble over what a transaction read", 0.1)
	s.tx.Lock()
	defer s.tx.Unlock()
	r := &reader{tree: s.visible.tree, scribble: scribble}
	defer r.end()
	if flipped := s.image.flippedKeys; flipped != nil {
		return viewVerified(r, flipped, f)
	}
	return f(r)
}

// Commit implements group.Engine.
func (s *engine) Commit(ctx context.Context, writes *overlay.Overlay) error {
	if s.image.owner != (*Store)(s) {
		rt.Break("kv image opened again while a store still commits to it")
	}
	next := s.next(writes)
	s.image.inFlight = next
	if s.opts.Latency != nil {
		if d := s.opts.Latency(writes.Len(), writes.Bytes()); d > 0 {
			if err := s.env.Sleep(ctx, d); err != nil {
				return err
			}
		}
	}
	if s.opts.Sync != nil {
		if err := s.opts.Sync(); err != nil {
			return err
		}
	}
	s.image.durable, s.image.inFlight = next, state{}
	s.tx.Lock()
	defer s.tx.Unlock()
	s.visible = next
	s.size.Store(next.bytes)
	return nil
}

// next returns the visible state with the writes applied to a copy.
func (s *engine) next(writes *overlay.Overlay) state {
	next := state{tree: s.visible.tree.Copy(), bytes: s.visible.bytes}
	writes.Each(func(w overlay.Write) {
		var old *pair
		var found bool
		if w.Value == nil {
			old, found = next.tree.Delete(&pair{key: w.Key})
		} else {
			old, found = next.tree.Set(&pair{key: w.Key, value: w.Value})
			next.bytes += int64(len(w.Key) + len(w.Value))
		}
		if found {
			next.bytes -= int64(len(old.key) + len(old.value))
		}
	})
	return next
}
