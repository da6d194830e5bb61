package memkv

import (
	"bytes"
	"math"

	"granary/core/rt"
)

// reader implements kv.Reader on an immutable tree.
type reader struct {
	tree      *tree
	ended     bool
	scribble  bool
	copies    [][]byte // returned slices, which invalidate overwrites
	searchKey record   // reused by Get
}

// Get implements kv.Reader.
func (r *reader) Get(key []byte) []byte {
	r.checkOpen()
	r.searchKey.key = key
	p, found := r.tree.Get(&r.searchKey)
	if !found {
		return nil
	}
	return r.lendSlice(p.value)
}

// Ascend implements kv.Reader.
func (r *reader) Ascend(start, end []byte, f func(key, value []byte) bool) {
	r.checkOpen()
	r.tree.Ascend(&record{key: start}, func(p *record) bool {
		return (end == nil || bytes.Compare(p.key, end) < 0) && f(r.lendSlice(p.key), r.lendSlice(p.value))
	})
}

// Descend implements kv.Reader.
func (r *reader) Descend(start, end []byte, f func(key, value []byte) bool) {
	r.checkOpen()
	visit := func(p *record) bool {
		return bytes.Compare(p.key, start) >= 0 && f(r.lendSlice(p.key), r.lendSlice(p.value))
	}
	if end == nil {
		r.tree.Reverse(visit)
		return
	}
	r.tree.Descend(&record{key: end}, func(p *record) bool {
		return bytes.Equal(p.key, end) || visit(p)
	})
}

func (r *reader) checkOpen() {
	if r.ended {
		rt.Break("kv reader used after its transaction")
	}
}

// lendSlice returns b or, if scribble is set, a copy of b that invalidate will overwrite.
func (r *reader) lendSlice(b []byte) []byte {
	if !r.scribble {
		return b
	}
	c := append(make([]byte, 0, len(b)), b...)
	r.copies = append(r.copies, c)
	return c
}

// invalidate ends the transaction, so that later use of the reader panics and retained copies contain
// garbage.
func (r *reader) invalidate() {
	r.ended = true
	for _, b := range r.copies {
		for i := range b {
			b[i] = math.MaxUint8 - b[i]
		}
	}
}
