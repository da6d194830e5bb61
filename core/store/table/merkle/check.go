package merkle

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"

	"granary/core/lib/kv"
	"granary/core/store/table/rowkey"
)

// keyBuilt is the key of a marker record that holds storedVersion. The marker is present once the tree covers
// all rows of the store.
var keyBuilt = []byte{recordPrefix, 0}

// digestBuilder computes the tree's digests from scratch, given the rows in key order.
type digestBuilder struct {
	hash  RowHashFunc
	emit  func(record []byte, d Digest)
	group []byte
	open  [levelGroup + 1]digestRecord // unfinished digest per level; record is nil if the level has none
}

type digestRecord struct {
	record []byte // key under which the digest is stored
	digest Digest
}

// addRow adds the next row. If the row's table is excluded from the tree, it returns the key to which the
// scan can skip, and otherwise nil.
func (b *digestBuilder) addRow(key, stored []byte) (skipTo []byte) {
	d := b.hash(key, stored)
	if d.Rows == 0 {
		return kv.PrefixEnd(rowkey.GroupPrefix(key))
	}
	if !bytes.Equal(b.group, rowkey.GroupPrefix(key)) {
		b.flushAll()
		b.group = bytes.Clone(rowkey.GroupPrefix(key))
		b.open[levelGroup].record = recordKey(levelGroup, b.group)
	}

	rank := rangeLevelOf(key)
	for level := range b.open {
		if level >= levelRange && level <= rank {
			b.flushLevel(level)
			b.open[level].record = recordKey(level, key)
		}
		b.open[level].digest = b.open[level].digest.Add(d)
	}
	return nil
}

func (b *digestBuilder) flushLevel(level int) {
	if n := b.open[level]; n.record != nil {
		b.emit(n.record, n.digest)
	}
	b.open[level] = digestRecord{}
}

// flushAll emits the unfinished digests of all levels, ending the current group.
func (b *digestBuilder) flushAll() {
	for level := range b.open {
		b.flushLevel(level)
	}
}

// addRows adds up to max rows, starting at from. It returns the key at which to continue, or nil after the
// last row.
func (b *digestBuilder) addRows(r kv.Reader, from []byte, max int) []byte {
	for n := 0; from != nil; {
		var next []byte
		r.Ascend(from, []byte{rowkey.First + 1}, func(k, stored []byte) bool {
			if n == max {
				next = bytes.Clone(k)
				return false
			}
			n++
			next = b.addRow(k, stored)
			return next == nil
		})
		from = next
		if n == max {
			return from
		}
	}
	return nil
}

// faultsMax limits the number of mismatches that Check lists in its error.
const faultsMax = 10

// Check recomputes the digests of all rows and compares them with the stored digests. It returns nil if every
// digest is correct and there are no extra digests.
//
// Cost: a full scan of the rows.
func Check(r kv.Reader, hash RowHashFunc) error {
	var faults []string
	n := 0
	fault := func(format string, args ...any) {
		n++
		if n <= faultsMax {
			faults = append(faults, fmt.Sprintf(format, args...))
		}
	}

	right, missing := 0, false
	c := &digestBuilder{
		hash: hash.withCursor(loadBreakdownCursor(r)),
		emit: func(record []byte, want Digest) {
			raw := r.Get(record)
			if raw != nil {
				right++
			}
			if got := decode(raw); raw == nil || got != want {
				missing = missing || got.Rows > want.Rows
				fault("digest %x has %v %+v, want %v %+v", record, got, got.Usage.Breakdown, want, want.Usage.Breakdown)
			}
		},
	}

	c.addRows(r, []byte{rowkey.First}, -1)
	c.flushAll()
	kept := 0
	r.Ascend([]byte{recordPrefix, levelRange}, []byte{recordPrefix + 1}, func(_, _ []byte) bool {
		kept++
		return true
	})

	if kept != right {
		fault("%d digests without rows", kept-right)
	}
	if n == 0 {
		return nil
	}

	err := fmt.Errorf("%d digests do not match the rows: %s", n, strings.Join(faults, "; "))
	if missing || kept > right {
		return fmt.Errorf("%w: %w", ErrRowsMissing, err)
	}
	return err
}

// RowCounter compares the number of rows in each group with its digest. Unlike Check, it takes the records of a store
// in any order, and needs no value of a row. The zero value is ready to use.
type RowCounter struct {
	isBuilt bool
	unseen  map[[rowkey.GroupLen]byte]int64
	groups  [][rowkey.GroupLen]byte // those with a digest
}

// Add takes note of a record of any kind.
func (c *RowCounter) Add(key, value []byte) {
	if c.unseen == nil {
		c.unseen = map[[rowkey.GroupLen]byte]int64{}
	}
	switch {
	case len(key) >= rowkey.GroupLen && key[0] == rowkey.First:
		c.unseen[[rowkey.GroupLen]byte(key)]--
	case len(key) > rowkey.GroupLen && key[0] == recordPrefix && key[1] == levelGroup:
		group := [rowkey.GroupLen]byte(rowKeyOf(key))
		c.unseen[group] += decode(value).Rows
		c.groups = append(c.groups, group)
	case bytes.Equal(key, keyBuilt):
		c.isBuilt = true
	}
}

// Err returns ErrRowsMissing if the digests count rows that were not added.
func (c *RowCounter) Err() error {
	var missing int64
	for _, group := range c.groups {
		missing += max(c.unseen[group], 0)
	}
	if !c.isBuilt || missing == 0 {
		return nil
	}
	return fmt.Errorf("%w: the digests count %d more than the store has", ErrRowsMissing, missing)
}

// ErrRowsMissing is wrapped by the errors of Check and RowCounter if the digests count rows that are not in the
// store.
var ErrRowsMissing = errors.New("rows are missing")

// CheckRecord validates the encoding of a Merkle tree record. known is false for any other record.
func CheckRecord(key, value []byte) (known bool, err error) {
	switch {
	case len(key) == 0 || key[0] != recordPrefix:
		return false, nil
	case bytes.Equal(key, keyBuilt):
		if !bytes.Equal(value, []byte{storedVersion}) {
			err = fmt.Errorf("digest format version %x is not supported, want %d", value, storedVersion)
		}
	case bytes.Equal(key, keyBreakdownCursor):
		if !bytes.HasPrefix(value, []byte{rowkey.First}) && !bytes.Equal(value, endOfRows) {
			err = errors.New("malformed breakdown cursor")
		}
	case len(key) < 1+rowkey.GroupLen || key[1] < levelRange || key[1] > levelGroup:
		err = errors.New("invalid digest key")
	case !isWellFormed(value):
		err = errors.New("malformed digest")
	}
	return true, err
}

// buildRows is the number of rows or digests that Build and Drop process per transaction.
const buildRows = 4096

// Build creates the Merkle tree of a store if the tree is missing or incomplete. There must be no concurrent
// writes. The new tree has no breakdown; see ExtendBreakdown.
//
// Cost: a full scan of the rows, once in the lifetime of a store.
func Build(ctx context.Context, store kv.Store, hash RowHashFunc) error {
	built := false
	err := store.View(func(r kv.Reader) error {
		built = bytes.Equal(r.Get(keyBuilt), []byte{storedVersion})
		return nil
	})
	if err != nil || built {
		return err
	}
	if err := Drop(ctx, store); err != nil {
		return err
	}

	var nodes []digestRecord
	emit := func(record []byte, d Digest) { nodes = append(nodes, digestRecord{record, d}) }
	c := &digestBuilder{hash: hash.withCursor(nil), emit: emit}
	for from := []byte{rowkey.First}; from != nil; {
		err := store.View(func(r kv.Reader) error {
			from = c.addRows(r, from, buildRows)
			return nil
		})
		if err != nil {
			return err
		}
		if from == nil {
			c.flushAll()
		}

		err = store.Update(ctx, func(w kv.Writer) error {
			for _, n := range nodes {
				w.Put(n.record, n.digest.encode())
			}
			if from == nil {
				w.Put(keyBuilt, []byte{storedVersion})
			}
			return nil
		})
		if err != nil {
			return err
		}
		nodes = nodes[:0]
	}
	return nil
}

// Drop deletes the Merkle tree of a store, so that the next Build recreates it.
func Drop(ctx context.Context, store kv.Store) error {
	for more := true; more; {
		err := store.Update(ctx, func(w kv.Writer) error {
			var records [][]byte
			w.Ascend([]byte{recordPrefix}, []byte{recordPrefix + 1}, func(k, _ []byte) bool {
				records = append(records, bytes.Clone(k))
				return len(records) < buildRows
			})
			for _, k := range records {
				w.Delete(k)
			}
			more = len(records) == buildRows
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
