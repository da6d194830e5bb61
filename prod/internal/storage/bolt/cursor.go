package bolt

import (
	"bytes"

	"go.etcd.io/bbolt"
)

// writeCursor implements keysum.Cursor in a write transaction. A leaf page whose keys the transaction has deleted stays
// in the tree until the commit, and bbolt 1.5 skips such pages reliably only when it moves forward. Read transactions
// never see an empty page, so they use bbolt's cursor directly.
type writeCursor struct {
	cursor *bbolt.Cursor
	key    []byte // of the current record
}

func (c *writeCursor) notePosition(key, stored []byte) ([]byte, []byte) {
	c.key = key
	return key, stored
}

// firstKey returns the lowest key, or nil if there is none. It does not move the cursor.
func (c *writeCursor) firstKey() []byte {
	key, _ := c.cursor.Bucket().Cursor().First()
	return key
}

// Seek implements keysum.Cursor.
func (c *writeCursor) Seek(key []byte) (k, stored []byte) { return c.notePosition(c.cursor.Seek(key)) }

// Next implements keysum.Cursor.
func (c *writeCursor) Next() (k, stored []byte) { return c.notePosition(c.cursor.Next()) }

// Prev implements keysum.Cursor. bbolt's Prev returns nil at each empty page, as it does before the first record.
func (c *writeCursor) Prev() (k, stored []byte) {
	k, stored = c.cursor.Prev()
	if k == nil && !bytes.Equal(c.key, c.firstKey()) {
		for k == nil {
			k, stored = c.cursor.Prev()
		}
	}
	return c.notePosition(k, stored)
}

// Last implements keysum.Cursor. It guards against a hang in bbolt's Last.
func (c *writeCursor) Last() (k, stored []byte) {
	if c.firstKey() == nil {
		return c.notePosition(nil, nil)
	}
	return c.notePosition(c.cursor.Last())
}
