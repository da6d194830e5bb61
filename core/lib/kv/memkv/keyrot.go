package memkv

import (
	"bytes"
	"fmt"
	"sort"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keysum"
	"granary/core/rt"
)

// FlipKeyBitFrom flips one bit in the key of a random record among those with keys >= from, using draw as the
// source of randomness. It reports false if there is no such record.
//
// As in a corrupted disk page, the record keeps its position and misdirects searches. A transaction that
// encounters it fails the store with keysum.ErrDamaged, and the next Open corrects it.
func (i *DiskImage) FlipKeyBitFrom(from []byte, draw func() uint64) bool {
	p := i.randomRecord(from, draw)
	if p == nil {
		return false
	}
	if i.flippedKeys == nil {
		i.flippedKeys = map[*record][]byte{}
	}
	i.flippedKeys[p] = flipBit(p.key, draw)
	return true
}

// corruptKeyCursor implements keysum.Cursor over a tree in which some keys have a flipped bit.
type corruptKeyCursor struct {
	tree    *tree
	flipped map[*record][]byte
	index   int
}

func (c *corruptKeyCursor) keyOf(p *record) []byte {
	if key, ok := c.flipped[p]; ok {
		return key
	}
	return p.key
}

func (c *corruptKeyCursor) moveTo(index int) (key, stored []byte) {
	c.index = index
	p, ok := c.tree.GetAt(index)
	if !ok {
		return nil, nil
	}
	return c.keyOf(p), keysum.PrependChecksum(p.key, p.value)
}

// Seek implements keysum.Cursor with a binary search, which a corrupted key misdirects just as it would on
// disk.
func (c *corruptKeyCursor) Seek(key []byte) (k, stored []byte) {
	return c.moveTo(sort.Search(c.tree.Len(), func(i int) bool {
		p, _ := c.tree.GetAt(i)
		return bytes.Compare(c.keyOf(p), key) >= 0
	}))
}

// Next implements keysum.Cursor.
func (c *corruptKeyCursor) Next() (key, stored []byte) { return c.moveTo(c.index + 1) }

// Prev implements keysum.Cursor.
func (c *corruptKeyCursor) Prev() (key, stored []byte) { return c.moveTo(c.index - 1) }

// Last implements keysum.Cursor.
func (c *corruptKeyCursor) Last() (key, stored []byte) { return c.moveTo(c.tree.Len() - 1) }

// verifyingReader implements kv.Reader through package keysum, like the production engine. It is slow, so it
// is used only for stores with flipped keys. On corruption it aborts the transaction with a panic.
type verifyingReader struct {
	*snapshotReader
	flipped map[*record][]byte
	damage  error
}

func (r *verifyingReader) newCursor() keysum.Cursor {
	r.checkOpen()
	return &corruptKeyCursor{tree: r.tree, flipped: r.flipped}
}

func (r *verifyingReader) panicOnCorruption(err error) {
	if err != nil {
		r.damage = err
		panic(rt.InjectedPanic(err.Error())) // only an injected fault can flip a key
	}
}

// Get implements kv.Reader.
func (r *verifyingReader) Get(key []byte) []byte {
	value, err := keysum.Get(r.newCursor(), key)
	r.panicOnCorruption(err)
	return value
}

// Ascend implements kv.Reader.
func (r *verifyingReader) Ascend(start, end []byte, f func(key, value []byte) bool) {
	r.panicOnCorruption(keysum.Ascend(r.newCursor(), start, end, f))
}

// AscendKeys implements kv.Reader.
func (r *verifyingReader) AscendKeys(start, end []byte, f func(key []byte) bool) {
	r.Ascend(start, end, func(k, _ []byte) bool { return f(k) })
}

// Descend implements kv.Reader.
func (r *verifyingReader) Descend(start, end []byte, f func(key, value []byte) bool) {
	r.panicOnCorruption(keysum.Descend(r.newCursor(), start, end, f))
}

// viewVerified runs f on a verifyingReader. It returns the corruption error if the reader found any, and
// otherwise f's error.
func viewVerified(base *snapshotReader, flipped map[*record][]byte, f func(kv.Reader) error) (err error) {
	r := &verifyingReader{snapshotReader: base, flipped: flipped}
	defer func() {
		if r.damage != nil {
			_ = recover() // nil if the committer has already recovered the panic
			err = fmt.Errorf("%w: %w", kv.ErrFailed, r.damage)
		}
	}()
	return f(r)
}
