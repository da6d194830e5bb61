package overlay

import (
	"bytes"

	"github.com/tidwall/btree"
)

// Ascend implements kv.Reader. It merges the keys of base and layer; the layer wins.
func (r merged) Ascend(start, end []byte, f func(key, value []byte) bool) {
	if !r.layer.any(start, end) {
		r.base.Ascend(start, end, f)
		return
	}
	it := r.layer.tree.Iter()
	m := merge{it: &it, step: it.Next, f: f}
	m.ok = it.Seek(Write{Key: start})
	m.inRange = func(key []byte) bool { return end == nil || bytes.Compare(key, end) < 0 }
	m.before = func(a, b []byte) int { return bytes.Compare(a, b) }
	m.run(func(visit func(key, value []byte) bool) { r.base.Ascend(start, end, visit) })
}

// any reports whether the layer has a write in [start, end).
func (l *Layer) any(start, end []byte) (found bool) {
	l.tree.Ascend(Write{Key: start}, func(w Write) bool {
		found = end == nil || bytes.Compare(w.Key, end) < 0
		return false
	})
	return found
}

// Descend implements kv.Reader, as Ascend does.
func (r merged) Descend(start, end []byte, f func(key, value []byte) bool) {
	if r.layer.Len() == 0 {
		r.base.Descend(start, end, f)
		return
	}
	it := r.layer.tree.Iter()
	m := merge{it: &it, step: it.Prev, f: f}
	if end != nil && it.Seek(Write{Key: end}) {
		m.ok = it.Prev()
	} else {
		m.ok = it.Last()
	}
	m.inRange = func(key []byte) bool { return bytes.Compare(key, start) >= 0 }
	m.before = func(a, b []byte) int { return bytes.Compare(b, a) }
	m.run(func(visit func(key, value []byte) bool) { r.base.Descend(start, end, visit) })
}

// merge walks the layer's iterator beside a scan of the base, both in the direction of the scan.
type merge struct {
	it      *btree.IterG[Write]
	ok      bool                   // it is at a write
	step    func() bool            // moves it to the next write
	inRange func(key []byte) bool  // key is inside the far bound
	before  func(a, b []byte) int  // negative if a comes before b in this direction
	f       func(k, v []byte) bool // the caller's
	stopped bool                   // f returned false
}

func (m *merge) run(scan func(visit func(key, value []byte) bool)) {
	scan(func(key, value []byte) bool {
		if m.emitBefore(key); m.stopped {
			return false
		}
		if m.ok && bytes.Equal(m.it.Item().Key, key) {
			return m.emitWrite()
		}
		m.stopped = !m.f(key, value)
		return !m.stopped
	})
	for !m.stopped && m.ok && m.inRange(m.it.Item().Key) {
		m.emitWrite()
	}
}

// emitBefore passes the writes before key to f.
func (m *merge) emitBefore(key []byte) {
	for !m.stopped && m.ok && m.before(m.it.Item().Key, key) < 0 {
		m.emitWrite()
	}
}

// emitWrite passes the current write to f, unless it is a deletion, and moves on. It reports whether the scan
// continues.
func (m *merge) emitWrite() bool {
	w := m.it.Item()
	m.ok = m.step()
	if w.Value != nil {
		m.stopped = !m.f(w.Key, w.Value)
	}
	return !m.stopped
}
