package replica

import (
	"cmp"
	"fmt"

	"granary/core/lib/codec"
	"granary/core/lib/kv"
)

// Version orders the rows of a key.
type Version struct {
	Counter uint64 `cbor:"1,keyasint,omitempty"`
	Writer  uint64 `cbor:"2,keyasint,omitempty"`
}

// Compare orders versions by counter and then by writer ID.
func (v Version) Compare(o Version) int {
	return cmp.Or(cmp.Compare(v.Counter, o.Counter), cmp.Compare(v.Writer, o.Writer))
}

// Row is the metadata that a replica stores for a key. The zero Row represents a key that was never written.
type Row struct {
	Key       string  `cbor:"1,keyasint,omitempty"`
	Version   Version `cbor:"2,keyasint"`
	Live      bool    `cbor:"3,keyasint,omitempty"` // false for a tombstone
	ValueSize int     `cbor:"4,keyasint,omitempty"`
}

// inlineMax is the largest value, in bytes, that is sent together with its row.
const inlineMax = 32 << 10

// WriteRequest is a request to a replica to announce a version, store its value or commit its row.
type WriteRequest struct {
	Row Row `cbor:"1,keyasint"`
	// Announce registers a version whose row will be committed later. Commit makes the row current for its
	// key, if it is newer than the stored row.
	Announce bool `cbor:"2,keyasint,omitempty"`
	Commit   bool `cbor:"3,keyasint,omitempty"`
	// Value is stored for the row's version, unless it is nil.
	Value []byte `cbor:"4,keyasint,omitempty"`
}

// valueID identifies a value by key and version.
type valueID struct {
	Key     string  `cbor:"1,keyasint"`
	Version Version `cbor:"2,keyasint"`
}

// Prefixes of the keys in a replica's kv.Store.
const (
	rowPrefix          = "row/"       // followed by the key
	valuePrefix        = "value/"     // followed by a valueID
	announcementPrefix = "announced/" // followed by a valueID
)

func (id valueID) storageKey(prefix string) []byte {
	return fmt.Appendf(nil, "%s%d.%d/%s", prefix, id.Version.Counter, id.Version.Writer, id.Key)
}

func loadRow(tx kv.Reader, key string) (row Row, err error) {
	if data := tx.Get([]byte(rowPrefix + key)); data != nil {
		err = codec.Unmarshal(data, &row)
	}
	return row, err
}

// loadRows returns all rows, ordered by key.
func loadRows(tx kv.Reader) (rows []Row, err error) {
	tx.Ascend([]byte(rowPrefix), kv.PrefixEnd([]byte(rowPrefix)), func(_, data []byte) bool {
		var row Row
		err = codec.Unmarshal(data, &row)
		rows = append(rows, row)
		return err == nil
	})
	return rows, err
}

// applyWrite executes a WriteRequest at this replica and discards the value of any row that has been
// replaced.
func applyWrite(tx kv.Writer, r *WriteRequest) error {
	held, err := loadRow(tx, r.Row.Key)
	if err != nil {
		return err
	}
	id, newer := valueID{r.Row.Key, r.Row.Version}, r.Row.Version.Compare(held.Version)
	if newer < 0 {
		tx.Delete(id.storageKey(valuePrefix))
		tx.Delete(id.storageKey(announcementPrefix))
		return nil
	}
	if r.Announce {
		tx.Put(id.storageKey(announcementPrefix), []byte{})
	}
	if r.Value != nil {
		tx.Put(id.storageKey(valuePrefix), r.Value)
	}
	if !r.Commit || newer == 0 {
		return nil
	}
	data, err := codec.Marshal(r.Row)
	if err != nil {
		return err
	}
	tx.Delete(valueID{held.Key, held.Version}.storageKey(valuePrefix))
	tx.Delete(id.storageKey(announcementPrefix))
	tx.Put([]byte(rowPrefix+r.Row.Key), data)
	return nil
}
