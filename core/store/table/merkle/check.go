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

// keyBuilt is the key of a record with storedVersion. It says that the tree covers all rows of the store.
var keyBuilt = []byte{recordPrefix, 0}

// recounter computes digests from rows that it gets in order.
type recounter struct {
	hash  Hash
	emit  func(record []byte, d Digest)
	group []byte
	open  [levelGroup + 1]node // by level; a nil key if there is none
}

type node struct {
	record []byte // its key
	d      Digest
}

// row adds the next row. It returns the next key that may matter, nil for the one after this row.
func (c *recounter) row(key, stored []byte) (skipTo []byte) {
	d := c.hash(key, stored)
	if d.Rows == 0 {
		return kv.PrefixEnd(rowkey.Group(key))
	}
	if !bytes.Equal(c.group, rowkey.Group(key)) {
		c.close()
		c.group = bytes.Clone(rowkey.Group(key))
		c.open[levelGroup].record = recordKey(levelGroup, c.group)
	}
	rank := rankOf(key)
	for level := range c.open {
		if level >= levelRange && level <= rank {
			c.end(level)
			c.open[level].record = recordKey(level, key)
		}
		c.open[level].d = c.open[level].d.Add(d)
	}
	return nil
}

func (c *recounter) end(level int) {
	if n := c.open[level]; n.record != nil {
		c.emit(n.record, n.d)
	}
	c.open[level] = node{}
}

// close ends the last group.
func (c *recounter) close() {
	for level := range c.open {
		c.end(level)
	}
}

// feed passes up to max rows to the recounter, beginning at a key. It returns where to continue, nil at the
// end.
func (c *recounter) feed(r kv.Reader, from []byte, max int) []byte {
	for n := 0; from != nil; {
		var next []byte
		r.Ascend(from, []byte{rowkey.First + 1}, func(k, stored []byte) bool {
			if n == max {
				next = bytes.Clone(k)
				return false
			}
			n++
			next = c.row(k, stored)
			return next == nil
		})
		if from = next; n == max {
			return from
		}
	}
	return nil
}

// faultsMax bounds the faults that Check names.
const faultsMax = 10

// Check computes the digests of all rows again, and compares them with the stored ones. nil means that every
// digest is right and that there are no others.
//
// Cost: a read of all rows.
func Check(r kv.Reader, hash Hash) error {
	var faults []string
	n := 0
	fault := func(format string, args ...any) {
		if n++; n <= faultsMax {
			faults = append(faults, fmt.Sprintf(format, args...))
		}
	}
	right, missing := 0, false
	c := &recounter{hash: hash, emit: func(record []byte, want Digest) {
		raw := r.Get(record)
		if raw != nil {
			right++
		}
		if got := decode(raw); raw == nil || got != want {
			missing = missing || got.Rows > want.Rows
			fault("digest %x is of %v, should be of %v", record, got, want)
		}
	}}
	c.feed(r, []byte{rowkey.First}, -1)
	c.close()
	kept := 0
	r.Ascend([]byte{recordPrefix, levelRange}, []byte{recordPrefix + 1}, func(_, _ []byte) bool {
		kept++
		return true
	})
	if kept != right {
		fault("%d digests of nothing", kept-right)
	}
	if n == 0 {
		return nil
	}
	err := fmt.Errorf("%d digests are not those of the rows: %s", n, strings.Join(faults, "; "))
	if missing || kept > right {
		return fmt.Errorf("%w: %w", ErrRowsMissing, err)
	}
	return err
}

// ErrRowsMissing is part of the error of Check if the digests count rows that the store does not have.
var ErrRowsMissing = errors.New("rows are missing")

// CheckRecord checks the encoding of a record of the tree. known is false for other records.
func CheckRecord(key, value []byte) (known bool, err error) {
	switch {
	case len(key) == 0 || key[0] != recordPrefix:
		return false, nil
	case bytes.Equal(key, keyBuilt):
		if !bytes.Equal(value, []byte{storedVersion}) {
			err = fmt.Errorf("digests of version %x, this program knows %d", value, storedVersion)
		}
	case len(key) < 1+rowkey.GroupLen || key[1] < levelRange || key[1] > levelGroup:
		err = errors.New("not the key of a digest")
	case len(value) != storedLen || value[0] != storedVersion:
		err = errors.New("a digest that cannot be read")
	}
	return true, err
}

// buildRows is how many rows or digests one transaction of Build handles.
const buildRows = 4096

// Build makes the tree of a store that has none, or an unfinished one. Nothing else may be written meanwhile.
//
// Cost: a read of all rows, once in the life of a store.
func Build(ctx context.Context, store kv.Store, hash Hash) error {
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
	var nodes []node
	emit := func(record []byte, d Digest) { nodes = append(nodes, node{record, d}) }
	c := &recounter{hash: hash, emit: emit}
	for from := []byte{rowkey.First}; from != nil; {
		err := store.View(func(r kv.Reader) error {
			from = c.feed(r, from, buildRows)
			return nil
		})
		if err != nil {
			return err
		}
		if from == nil {
			c.close()
		}
		err = store.Update(ctx, func(w kv.Writer) error {
			for _, n := range nodes {
				w.Put(n.record, n.d.encode())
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

// Drop removes the tree of a store, so that Build makes it again.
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
