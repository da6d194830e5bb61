package memkv

import (
	"bytes"
	"math"

	"granary/core/rt"
)

// reader implements kv.Reader on an unchanging tree.
type reader struct {
	tree     *tree
	ended    bool
	scribble bool
	copies   [][]byte // copies handed out, to be overwritten at the end
	sought   pair     // by Get
}

// Get implements kv.Reader.
func (r *reader) Get(key []byte) []byte {
	r.check()
	r.sought.key = key
	p, found := r.tree.Get(&r.sought)
	if !found {
		return nil
	}
	return r.handOut(p.value)
}

// Ascend implements kv.Reader.
func (r *reader) Ascend(start, end []byte, f func(key, value []byte) bool) {
	r.check()
	r.tree.Ascend(&pair{key: start}, func(p *pair) bool {
		return (end == nil || bytes.Compare(p.key, end) < 0) && f(r.handOut(p.key), r.handOut(p.value))
	})
}

// Descend implements kv.Reader.
func (r *reader) Descend(start, end []byte, f func(key, value []byte) bool) {
	r.check()
	visit := func(p *pair) bool {
		return bytes.Compare(p.key, start) >= 0 && f(r.handOut(p.key), r.handOut(p.value))
	}
	if end == nil {
		r.tree.Reverse(visit)
		return
	}
	r.tree.Descend(&pair{key: end}, func(p *pair) bool {
		return bytes.Equal(p.key, end) || visit(p)
	})
}

func (r *reader) check() {
	if r.ended {
		rt.Break("kv reader used after its transaction")
	}
}

// handOut returns b, or with scribble a copy that end overwrites.
func (r *reader) handOut(b []byte) []byte {
	if !r.scribble {
		return b
	}
	c := append(make([]byte, 0, len(b)), b...)
	r.copies = append(r.copies, c)
	return c
}

// end makes later use of the reader, and of the slices from it, visible.
func (r *reader) end() {
	r.ended = true
	for _, b := range r.copies {
		for i := range b {
			b[i] = math.MaxUint8 - b[i]
		}
	}
}
