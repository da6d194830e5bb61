// Package overlay holds the writes of an uncommitted transaction on top of the committed state. It is a
// kv.Writer that reads its own writes, and can undo those of one update.
package overlay

import (
	"bytes"
	"fmt"

	"granary/core/lib/kv"
)

// Overlay implements kv.Writer over a kv.Reader. Zero is not usable. Not safe for concurrent use.
type Overlay struct {
	*Layer
	base  kv.Reader
	undo  []undo
	scans int // running Ascend and Descend calls, in which writing is forbidden
}

// undo restores one key of the layer.
type undo struct {
	key   []byte
	prev  Write
	found bool
}

// New returns an overlay without writes. Reset gives it a base.
func New() *Overlay { return &Overlay{Layer: NewLayer()} }

// Reset drops all writes and continues over base. Slices from Each stay valid and unchanged.
func (o *Overlay) Reset(base kv.Reader) {
	o.base, o.bytes = base, 0
	o.tree.Clear()
	o.Begin()
}

// Begin starts an update. Rollback undoes the writes since Begin.
func (o *Overlay) Begin() {
	clear(o.undo)
	o.undo, o.scans = o.undo[:0], 0
}

// Rollback undoes all writes since Begin.
func (o *Overlay) Rollback() {
	for i := len(o.undo) - 1; i >= 0; i-- {
		u := o.undo[i]
		o.remove(u.key)
		if u.found {
			o.Set(u.prev)
		}
	}
	o.Begin()
}

// Put implements kv.Writer.
func (o *Overlay) Put(key, value []byte) {
	if len(key) == 0 || len(key) > kv.KeyMax || len(value) > kv.ValueMax {
		panic(fmt.Sprintf("kv put: key of %d bytes (1 to %d), value of %d (0 to %d)",
			len(key), kv.KeyMax, len(value), kv.ValueMax))
	}
	buf := make([]byte, len(key)+len(value))
	n := copy(buf, key)
	copy(buf[n:], value)
	o.write(Write{Key: buf[:n:n], Value: buf[n:]})
}

// Delete implements kv.Writer.
func (o *Overlay) Delete(key []byte) {
	if len(key) == 0 || len(key) > kv.KeyMax {
		return // cannot be there
	}
	o.write(Write{Key: bytes.Clone(key)})
}

func (o *Overlay) write(w Write) {
	if o.scans > 0 {
		panic("kv write inside a scan of the same transaction")
	}
	prev, found := o.Set(w)
	o.undo = append(o.undo, undo{key: w.Key, prev: prev, found: found})
}

// Get implements kv.Reader.
func (o *Overlay) Get(key []byte) []byte { return merged{o.Layer, o.base}.Get(key) }

// Ascend implements kv.Reader.
func (o *Overlay) Ascend(start, end []byte, f func(key, value []byte) bool) {
	o.scans++
	defer func() { o.scans-- }()
	merged{o.Layer, o.base}.Ascend(start, end, f)
}

// Descend implements kv.Reader.
func (o *Overlay) Descend(start, end []byte, f func(key, value []byte) bool) {
	o.scans++
	defer func() { o.scans-- }()
	merged{o.Layer, o.base}.Descend(start, end, f)
}
