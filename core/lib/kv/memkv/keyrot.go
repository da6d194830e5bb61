package memkv

import (
	"bytes"
	"fmt"
	"sort"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keysum"
)

// FlipKeyBitFrom flips one bit in the key of a record that draw chooses among those with keys >= from. It
// reports false if there is none.
//
// As in a page on disk, the record stays in its place and misdirects searches. A transaction that meets it
// fails the store with keysum.ErrDamaged, and the next Open corrects it.
func (m *Image) FlipKeyBitFrom(from []byte, draw func() uint64) bool {
	p := m.pick(from, draw)
	if p == nil {
		return false
	}
	if m.flippedKeys == nil {
		m.flippedKeys = map[*pair][]byte{}
	}
	m.flippedKeys[p] = flipBit(p.key, draw)
	return true
}

// flippedCursor implements keysum.Cursor over a tree in which some keys read differently than they were
// written.
type flippedCursor struct {
	tree    *tree
	flipped map[*pair][]byte
	at      int
}

func (c *flippedCursor) keyOf(p *pair) []byte {
	if key, ok := c.flipped[p]; ok {
		return key
	}
	return p.key
}

func (c *flippedCursor) moveTo(index int) (key, stored []byte) {
	c.at = index
	p, ok := c.tree.GetAt(index)
	if !ok {
		return nil, nil
	}
	return c.keyOf(p), keysum.Seal(p.key, p.value)
}

// Seek implements keysum.Cursor by a binary search, which a flipped key misleads as it does on disk.
func (c *flippedCursor) Seek(key []byte) (k, stored []byte) {
	return c.moveTo(sort.Search(c.tree.Len(), func(i int) bool {
		p, _ := c.tree.GetAt(i)
		return bytes.Compare(c.keyOf(p), key) >= 0
	}))
}

// Next implements keysum.Cursor.
func (c *flippedCursor) Next() (key, stored []byte) { return c.moveTo(c.at + 1) }

// Prev implements keysum.Cursor.
func (c *flippedCursor) Prev() (key, stored []byte) { return c.moveTo(c.at - 1) }

// Last implements keysum.Cursor.
func (c *flippedCursor) Last() (key, stored []byte) { return c.moveTo(c.tree.Len() - 1) }

// verifyingReader implements kv.Reader as the engine of production does, by package keysum. It is slow, so
// only stores with flipped keys use it. It ends the transaction's function with a panic when it meets damage.
type verifyingReader struct {
	*reader
	flipped map[*pair][]byte
	damage  error
}

func (r *verifyingReader) newCursor() keysum.Cursor {
	r.check()
	return &flippedCursor{tree: r.tree, flipped: r.flipped}
}

func (r *verifyingReader) abortOn(err error) {
	if err != nil {
		r.damage = err
		panic(err)
	}
}

// Get implements kv.Reader.
func (r *verifyingReader) Get(key []byte) []byte {
	value, err := keysum.Get(r.newCursor(), key)
	r.abortOn(err)
	return value
}

// Ascend implements kv.Reader.
func (r *verifyingReader) Ascend(start, end []byte, f func(key, value []byte) bool) {
	r.abortOn(keysum.Ascend(r.newCursor(), start, end, f))
}

// Descend implements kv.Reader.
func (r *verifyingReader) Descend(start, end []byte, f func(key, value []byte) bool) {
	r.abortOn(keysum.Descend(r.newCursor(), start, end, f))
}

// viewVerified runs f on a verifyingReader, and returns the damage that it met, or else f's error.
func viewVerified(base *reader, flipped map[*pair][]byte, f func(kv.Reader) error) (err error) {
	r := &verifyingReader{reader: base, flipped: flipped}
	defer func() {
		if r.damage != nil {
			_ = recover() // nil if the committer has recovered already
			err = fmt.Errorf("%w: %w", kv.ErrFailed, r.damage)
		}
	}()
	return f(r)
}
