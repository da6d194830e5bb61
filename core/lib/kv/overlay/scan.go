package overlay

import (
	"bytes"

	"github.com/tidwall/btree"

	"granary/core/lib/kv"
)

// Ascend implements kv.Reader. It merges the keys of the base and the layer, with the layer taking
// precedence.
func (r mergedReader) Ascend(start, end []byte, f func(key, value []byte) bool) {
	if !r.layer.hasWriteInRange(start, end) {
		r.base.Ascend(start, end, f)
		return
	}
	it := r.layer.tree.Iter()
	m := mergeScan{it: &it, advance: it.Next, f: f}
	m.valid = it.Seek(Write{Key: start})
	m.inRange = func(key []byte) bool { return end == nil || bytes.Compare(key, end) < 0 }
	m.compare = func(a, b []byte) int { return bytes.Compare(a, b) }
	m.run(func(visit func(key, value []byte) bool) { r.base.Ascend(start, end, visit) })
}

// hasWriteInRange reports whether the layer has a write in [start, end).
func (l *Layer) hasWriteInRange(start, end []byte) (found bool) {
	l.tree.Ascend(Write{Key: start}, func(w Write) bool {
		found = end == nil || bytes.Compare(w.Key, end) < 0
		return false
	})
	return found
}

// AscendKeys implements kv.Reader.
func (r mergedReader) AscendKeys(start, end []byte, f func(key []byte) bool) {
	mergedReader{r.layer, keyReader{r.base}}.Ascend(start, end, func(k, _ []byte) bool { return f(k) })
}

// keyReader is a kv.Reader whose ascending scans omit the values.
type keyReader struct{ kv.Reader }

// Ascend calls f with nil values.
func (r keyReader) Ascend(start, end []byte, f func(key, value []byte) bool) {
	r.AscendKeys(start, end, func(k []byte) bool { return f(k, nil) })
}

// Descend implements kv.Reader. It merges like Ascend, in descending order.
func (r mergedReader) Descend(start, end []byte, f func(key, value []byte) bool) {
	if r.layer.Len() == 0 {
		r.base.Descend(start, end, f)
		return
	}
	it := r.layer.tree.Iter()
	m := mergeScan{it: &it, advance: it.Prev, f: f}
	if end != nil && it.Seek(Write{Key: end}) {
		m.valid = it.Prev()
	} else {
		m.valid = it.Last()
	}
	m.inRange = func(key []byte) bool { return bytes.Compare(key, start) >= 0 }
	m.compare = func(a, b []byte) int { return bytes.Compare(b, a) }
	m.run(func(visit func(key, value []byte) bool) { r.base.Descend(start, end, visit) })
}

// mergeScan interleaves the layer's writes with a scan of the base, in either direction.
type mergeScan struct {
	it      *btree.IterG[Write]
	valid   bool                   // the iterator is positioned at a write
	advance func() bool            // moves the iterator to the next write
	inRange func(key []byte) bool  // whether key is before the end of the scan
	compare func(a, b []byte) int  // negative if a precedes b in scan order
	f       func(k, v []byte) bool // the caller's callback
	stopped bool                   // f returned false
}

func (m *mergeScan) run(scan func(visit func(key, value []byte) bool)) {
	scan(func(key, value []byte) bool {
		m.emitBefore(key)
		if m.stopped {
			return false
		}
		if m.valid && bytes.Equal(m.it.Item().Key, key) {
			return m.emitWrite()
		}
		m.stopped = !m.f(key, value)
		return !m.stopped
	})
	for !m.stopped && m.valid && m.inRange(m.it.Item().Key) {
		m.emitWrite()
	}
}

// emitBefore passes the writes that precede key to f.
func (m *mergeScan) emitBefore(key []byte) {
	for !m.stopped && m.valid && m.compare(m.it.Item().Key, key) < 0 {
		m.emitWrite()
	}
}

// emitWrite passes the current write to f, unless it is a deletion, and advances the iterator. It reports
// whether the scan should continue.
func (m *mergeScan) emitWrite() bool {
	w := m.it.Item()
	m.valid = m.advance()
	if w.Value != nil {
		m.stopped = !m.f(w.Key, w.Value)
	}
	return !m.stopped
}
