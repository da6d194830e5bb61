// Package overlay buffers the writes of an uncommitted transaction on top of the committed state. An Overlay
// is a kv.Writer that reads its own writes and can roll back a single update.
//
// This package is not public API, and may change at any time.
package overlay

import (
	"bytes"
	"fmt"

	"granary/core/lib/kv"
)

// Overlay implements kv.Writer on top of a kv.Reader. The zero value is not usable. It is not safe for
// concurrent use.
type Overlay struct {
	*Layer
	base    kv.Reader
	undoLog []undoRecord
	scans   int // Ascend and Descend calls in progress; writes are forbidden if > 0
}

// undoRecord holds the previous state of one key in the layer, for Rollback.
type undoRecord struct {
	key   []byte
	prev  Write
	found bool
}

// New returns an empty overlay. Call Reset to set its base before use.
func New() *Overlay { return &Overlay{Layer: NewLayer()} }

// Reset discards all writes and sets a new base. Slices obtained from Each remain valid and unchanged.
func (o *Overlay) Reset(base kv.Reader) {
	o.base, o.bytes = base, 0
	o.tree.Clear()
	o.Savepoint()
}

// Savepoint marks the start of an update, so that Rollback undoes only the later writes.
func (o *Overlay) Savepoint() {
	clear(o.undoLog)
	o.undoLog, o.scans = o.undoLog[:0], 0
}

// Rollback undoes all writes since the last Savepoint.
func (o *Overlay) Rollback() {
	o.undoTo(0)
	o.Savepoint()
}

// Try implements kv.Writer.
func (o *Overlay) Try(f func() error) error {
	start := len(o.undoLog)
	err := f()
	if err != nil {
		o.undoTo(start)
	}
	return err
}

// undoTo undoes writes, newest first, until n remain in the undo log.
func (o *Overlay) undoTo(n int) {
	for i := len(o.undoLog) - 1; i >= n; i-- {
		u := o.undoLog[i]
		o.removeWrite(u.key)
		if u.found {
			o.Set(u.prev)
		}
	}
	clear(o.undoLog[n:])
	o.undoLog = o.undoLog[:n]
}

// Put buffers a copy of key and value. It panics if key is empty, if either exceeds its size limit, or if a
// scan is in progress.
func (o *Overlay) Put(key, value []byte) {
	if len(key) == 0 || len(key) > kv.KeyMax || len(value) > kv.ValueMax {
		panic(fmt.Sprintf("kv put: key of %d bytes (1 to %d), value of %d (0 to %d)",
			len(key), kv.KeyMax, len(value), kv.ValueMax))
	}
	buf := make([]byte, len(key)+len(value))
	n := copy(buf, key)
	copy(buf[n:], value)
	o.recordWrite(Write{Key: buf[:n:n], Value: buf[n:]})
}

// Delete buffers the deletion of key, unless key has an invalid length. Like Put, it must not be called
// during a scan.
func (o *Overlay) Delete(key []byte) {
	if len(key) == 0 || len(key) > kv.KeyMax {
		return // no such key can exist
	}
	o.recordWrite(Write{Key: bytes.Clone(key)})
}

func (o *Overlay) recordWrite(w Write) {
	if o.scans > 0 {
		panic("kv write inside a scan of the same transaction")
	}
	prev, found := o.Set(w)
	o.undoLog = append(o.undoLog, undoRecord{key: w.Key, prev: prev, found: found})
}

// Get implements kv.Reader.
func (o *Overlay) Get(key []byte) []byte { return mergedReader{o.Layer, o.base}.Get(key) }

// Ascend implements kv.Reader.
func (o *Overlay) Ascend(start, end []byte, f func(key, value []byte) bool) {
	o.scans++
	defer func() { o.scans-- }()
	mergedReader{o.Layer, o.base}.Ascend(start, end, f)
}

// AscendKeys implements kv.Reader.
func (o *Overlay) AscendKeys(start, end []byte, f func(key []byte) bool) {
	o.scans++
	defer func() { o.scans-- }()
	mergedReader{o.Layer, o.base}.AscendKeys(start, end, f)
}

// Descend implements kv.Reader.
func (o *Overlay) Descend(start, end []byte, f func(key, value []byte) bool) {
	o.scans++
	defer func() { o.scans-- }()
	mergedReader{o.Layer, o.base}.Descend(start, end, f)
}
