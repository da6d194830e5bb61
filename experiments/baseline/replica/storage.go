package replica

import (
	"cmp"

	"granary/experiments/baseline/site"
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

// storage is the persistent state of one replica.
type storage struct {
	rows      map[string]Row
	values    map[valueID][]byte
	announced map[valueID]bool
}

// loadStorage returns the storage on a node's disk, creating it on first use.
func loadStorage(n *site.Node) *storage {
	if n.Disk.Content == nil {
		n.Disk.Content = &storage{rows: map[string]Row{}, values: map[valueID][]byte{},
			announced: map[valueID]bool{}}
	}
	return n.Disk.Content.(*storage)
}

// applyWrite executes a WriteRequest at this replica and discards the value of any row that has been
// replaced.
func (s *storage) applyWrite(r *WriteRequest) {
	name, held := valueID{r.Row.Key, r.Row.Version}, s.rows[r.Row.Key]
	newer := r.Row.Version.Compare(held.Version)
	if newer < 0 {
		delete(s.values, name)
		delete(s.announced, name)
		return
	}
	if r.Announce {
		s.announced[name] = true
	}
	if r.Value != nil {
		s.values[name] = r.Value
	}
	if r.Commit && newer > 0 {
		delete(s.values, valueID{held.Key, held.Version})
		delete(s.announced, name)
		s.rows[r.Row.Key] = r.Row
	}
}
