package memkv

import (
	"bytes"
	"math"

	"granary/core/lib/codec"
	"granary/core/rt"
)

// snapshotReader implements kv.Reader on an immutable tree.
type snapshotReader struct {
	tree      *tree
	ended     bool
	scribble  bool
	copies    [][]byte // returned slices, which invalidate overwrites
	searchKey record   // reused by Get

	failingReads map[*record]bool // see DiskImage.FailReads
}

// Get implements kv.Reader.
func (r *snapshotReader) Get(key []byte) []byte {
	r.checkOpen()
	r.searchKey.key = key
	p, found := r.tree.Get(&r.searchKey)
	if !found {
		return nil
	}
	return r.readValue(p)
}

// Ascend implements kv.Reader.
func (r *snapshotReader) Ascend(start, end []byte, f func(key, value []byte) bool) {
	r.checkOpen()
	r.tree.Ascend(&record{key: start}, func(p *record) bool {
		return (end == nil || bytes.Compare(p.key, end) < 0) && f(r.copyIfScribbling(p.key),
			r.readValue(p))
	})
}

// AscendKeys implements kv.Reader.
func (r *snapshotReader) AscendKeys(start, end []byte, f func(key []byte) bool) {
	r.Ascend(start, end, func(k, _ []byte) bool { return f(k) })
}

// Descend implements kv.Reader.
func (r *snapshotReader) Descend(start, end []byte, f func(key, value []byte) bool) {
	r.checkOpen()
	visit := func(p *record) bool {
		return bytes.Compare(p.key, start) >= 0 && f(r.copyIfScribbling(p.key), r.readValue(p))
	}
	if end == nil {
		r.tree.Reverse(visit)
		return
	}
	r.tree.Descend(&record{key: end}, func(p *record) bool {
		return bytes.Equal(p.key, end) || visit(p)
	})
}

func (r *snapshotReader) readValue(p *record) []byte {
	if r.failingReads[p] {
		return codec.NewReadErrorPlaceholder(len(p.value))
	}
	return r.copyIfScribbling(p.value)
}

func (r *snapshotReader) checkOpen() {
	if r.ended {
		rt.Break("kv reader used after its transaction")
	}
}

// copyIfScribbling returns b or, if scribble is set, a copy of b that invalidate will overwrite to expose
// callers that retain it after the transaction.
func (r *snapshotReader) copyIfScribbling(b []byte) []byte {
	if !r.scribble {
		return b
	}
	c := append(make([]byte, 0, len(b)), b...)
	r.copies = append(r.copies, c)
	return c
}

// invalidate ends the transaction, so that later use of the reader panics and retained copies contain
// garbage.
func (r *snapshotReader) invalidate() {
	r.ended = true
	for _, b := range r.copies {
		for i := range b {
			b[i] = math.MaxUint8 - b[i]
		}
	}
}
