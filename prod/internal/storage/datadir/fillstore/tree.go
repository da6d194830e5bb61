//go:build linux

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"os"

	"go.etcd.io/bbolt"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keysum"
)

// scratchTree is a temporary copy of a node's bbolt file. It bypasses package bolt in order to choose the fill level
// of the pages, and to keep the log position that the rest of the data directory expects.
//
// Source: docs/reference/disk-format.md.
type scratchTree struct {
	kv.Store // nil; only View and Update are implemented
	db       *bbolt.DB
}

func openScratchTree(original string) (*scratchTree, error) {
	from, err := os.Open(original)
	if err != nil {
		return nil, err
	}
	defer from.Close()
	to, err := os.CreateTemp("", "fillstore")
	if err != nil {
		return nil, err
	}
	t := &scratchTree{}
	_, err = io.Copy(to, from)
	if err = errors.Join(err, to.Close()); err == nil {
		t.db, err = bbolt.Open(to.Name(), 0o600, &bbolt.Options{NoSync: true, NoGrowSync: true})
	}
	if err != nil {
		return nil, errors.Join(err, os.Remove(to.Name()))
	}
	return t, nil
}

func (t *scratchTree) discard() {
	_ = os.Remove(t.db.Path())
	_ = t.db.Close()
}

// View implements kv.Store.
func (t *scratchTree) View(f func(kv.Reader) error) error {
	return t.db.View(func(tx *bbolt.Tx) error {
		r := newTreeTx(tx)
		err := f(r)
		return cmp.Or(r.err, err)
	})
}

// Update implements kv.Store.
func (t *scratchTree) Update(_ context.Context, f func(kv.Writer) error) error {
	return t.updateWithFill((randomFill.low+randomFill.high)/2, f)
}

func (t *scratchTree) updateWithFill(level float64, f func(kv.Writer) error) error {
	return t.db.Update(func(tx *bbolt.Tx) error {
		w := newTreeTx(tx)
		w.records.FillPercent = level
		err := f(w)
		return cmp.Or(w.err, err)
	})
}

// treeTx is a transaction of a scratchTree.
type treeTx struct {
	kv.Writer // nil; only the methods that building the digests needs are implemented
	records   *bbolt.Bucket
	err       error // the first one
}

func newTreeTx(tx *bbolt.Tx) *treeTx { return &treeTx{records: tx.Bucket([]byte("records"))} }

func (t *treeTx) noteError(err error) { t.err = cmp.Or(t.err, err) }

// directValue begins a stored value that is not in a value file.
const directValue = 0x00

func (t *treeTx) decodeValue(stored []byte) []byte {
	value, isDirect := bytes.CutPrefix(stored, []byte{directValue})
	if stored != nil && !isDirect {
		t.noteError(errors.New("stores with value files are not supported"))
	}
	return value
}

// Get implements kv.Reader.
func (t *treeTx) Get(key []byte) []byte {
	stored, err := keysum.Get(t.records.Cursor(), key)
	t.noteError(err)
	return t.decodeValue(stored)
}

// Ascend implements kv.Reader.
func (t *treeTx) Ascend(start, end []byte, f func(key, value []byte) bool) {
	t.noteError(keysum.Ascend(t.records.Cursor(), start, end, func(key, stored []byte) bool {
		return f(key, t.decodeValue(stored))
	}))
}

// Put implements kv.Writer.
func (t *treeTx) Put(key, value []byte) {
	t.noteError(t.records.Put(key, keysum.PrependChecksum(key, append([]byte{directValue}, value...))))
}

// Delete implements kv.Writer.
func (t *treeTx) Delete(key []byte) { t.noteError(t.records.Delete(key)) }
