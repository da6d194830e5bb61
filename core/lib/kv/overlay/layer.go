package overlay

import (
	"bytes"

	"github.com/tidwall/btree"

	"granary/core/lib/kv"
)

// Write is a put or a deletion of one key. A nil Value deletes Key; an empty non-nil Value stores an empty
// value.
type Write struct{ Key, Value []byte }

// writeOverheadBytes is the fixed size that Layer.Bytes counts for each write, in addition to its key and
// value.
const writeOverheadBytes = 32

func writeSize(w Write) int64 { return int64(len(w.Key) + len(w.Value) + writeOverheadBytes) }

// Layer is an ordered set of writes with at most one write per key. The zero value is not usable. While a
// Layer is not being modified, it may be read concurrently and copied by one task at a time.
type Layer struct {
	tree  *btree.BTreeG[Write]
	bytes int64
}

// NewLayer returns an empty layer.
func NewLayer() *Layer {
	less := func(a, b Write) bool { return bytes.Compare(a.Key, b.Key) < 0 }
	return &Layer{tree: btree.NewBTreeGOptions(less, btree.Options{NoLocks: true, Degree: 16})}
}

// Copy returns an independent layer with the same writes.
//
// Cost: O(1); the two layers share their tree copy-on-write.
func (l *Layer) Copy() *Layer { return &Layer{tree: l.tree.Copy(), bytes: l.bytes} }

// Len returns the number of keys written.
func (l *Layer) Len() int { return l.tree.Len() }

// Bytes returns the total size of the keys and values, plus a fixed overhead per write.
func (l *Layer) Bytes() int64 { return l.bytes }

// Each calls f for every write in key order. f may retain the slices but must not modify them.
func (l *Layer) Each(f func(Write)) {
	l.tree.Scan(func(w Write) bool {
		f(w)
		return true
	})
}

// Set adds a write and returns the previous write to the same key, if any. The layer retains w's slices.
func (l *Layer) Set(w Write) (prev Write, found bool) {
	prev, found = l.tree.Set(w)
	l.bytes += writeSize(w)
	if found {
		l.bytes -= writeSize(prev)
	}
	return prev, found
}

func (l *Layer) removeWrite(key []byte) {
	if w, found := l.tree.Delete(Write{Key: key}); found {
		l.bytes -= writeSize(w)
	}
}

// ReaderOver returns a reader that shows base with the layer's writes applied.
func (l *Layer) ReaderOver(base kv.Reader) kv.Reader { return mergedReader{l, base} }

// mergedReader is a kv.Reader that shows a layer's writes on top of a base.
type mergedReader struct {
	layer *Layer
	base  kv.Reader
}

// Get implements kv.Reader.
func (r mergedReader) Get(key []byte) []byte {
	if w, found := r.layer.tree.Get(Write{Key: key}); found {
		return w.Value
	}
	return r.base.Get(key)
}
