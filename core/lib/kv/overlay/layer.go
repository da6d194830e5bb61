package overlay

import (
	"bytes"

	"github.com/tidwall/btree"

	"granary/core/lib/kv"
)

// Write is one change. A nil Value deletes Key; an empty one is a present, empty value.
type Write struct{ Key, Value []byte }

// writeBytes is the constant that each write adds to Bytes, besides its key and value.
const writeBytes = 32

func size(w Write) int64 { return int64(len(w.Key) + len(w.Value) + writeBytes) }

// Layer is a set of writes with one for each key, in the order of the keys. Zero is not usable. A Layer that
// nobody changes may be read concurrently, and copied by one task meanwhile.
type Layer struct {
	tree  *btree.BTreeG[Write]
	bytes int64
}

// NewLayer returns a layer without writes.
func NewLayer() *Layer {
	less := func(a, b Write) bool { return bytes.Compare(a.Key, b.Key) < 0 }
	return &Layer{tree: btree.NewBTreeGOptions(less, btree.Options{NoLocks: true, Degree: 16})}
}

// Copy returns an independent layer with the same writes.
// Cost: O(1). Each of both then copies what it changes.
func (l *Layer) Copy() *Layer { return &Layer{tree: l.tree.Copy(), bytes: l.bytes} }

// Len is the number of keys written.
func (l *Layer) Len() int { return l.tree.Len() }

// Bytes is the size of the writes, with a constant for each.
func (l *Layer) Bytes() int64 { return l.bytes }

// Each calls f for every write in the order of the keys. f may keep the slices but not change them.
func (l *Layer) Each(f func(Write)) {
	l.tree.Scan(func(w Write) bool {
		f(w)
		return true
	})
}

// Set adds a write, and returns the one that it replaces. The layer keeps its slices.
func (l *Layer) Set(w Write) (prev Write, found bool) {
	prev, found = l.tree.Set(w)
	l.bytes += size(w)
	if found {
		l.bytes -= size(prev)
	}
	return prev, found
}

func (l *Layer) remove(key []byte) {
	if w, found := l.tree.Delete(Write{Key: key}); found {
		l.bytes -= size(w)
	}
}

// Over returns a reader of base with the writes of the layer.
func (l *Layer) Over(base kv.Reader) kv.Reader { return merged{l, base} }

// merged implements kv.Reader.
type merged struct {
	layer *Layer
	base  kv.Reader
}

// Get implements kv.Reader.
func (r merged) Get(key []byte) []byte {
	if w, found := r.layer.tree.Get(Write{Key: key}); found {
		return w.Value
	}
	return r.base.Get(key)
}
