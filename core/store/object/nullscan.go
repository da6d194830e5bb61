package object

import (
	"bytes"
	"context"

	"granary/core/lib/codec"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/kv/record"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

// nullScanPages is the number of pages that the scan reads in each pass of the version job.
const nullScanPages = 32

var nullScanRecord = record.Declare[nullScanCursor](keyspace.NullVersionScan,
	codec.Register(0x38, 1, "null version scan cursor"), nil)

// nullScanCursor is the persistent position of a nullVersionScan.
type nullScanCursor struct {
	// Tables is the number of tables that have been scanned completely.
	Tables int `cbor:"1,keyasint,omitempty"`
	// Next is the position at which the scan of the next table continues, or nil at its start.
	Next []byte `cbor:"2,keyasint,omitempty"`
}

// nullVersionScan reads a store's object and version rows once, after the cluster has reached
// feature level 3. It flags the keys whose object row and null version have come to disagree before
// that, and the version job repairs them. Rows that arrive later are checked when they are merged.
//
// Source: DESIGN.md, "The null version".
type nullVersionScan struct {
	s    *Store
	done bool
}

// advance scans the next pages, and saves its position in the transaction that flags their rows.
func (n *nullVersionScan) advance(ctx context.Context) error {
	if n.done {
		return nil
	}
	tables := []replica.Table[model.ObjectRow]{n.s.rows.Objects, n.s.rows.Versions}
	cursor, err := n.loadCursor()
	n.done = cursor.Tables >= len(tables)
	if err != nil {
		return err
	}
	if n.done {
		return nil
	}

	var stale []replica.Address
	for page := 0; page < nullScanPages && cursor.Tables < len(tables); page++ {
		found, next, err := n.scanPage(tables[cursor.Tables], cursor.Next)
		if err != nil {
			return err
		}
		stale, cursor.Next = append(stale, found...), next
		if next == nil {
			cursor.Tables++
		}
	}

	err = n.s.tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		for _, at := range stale {
			n.s.rows.Objects.SetFlag(rows(at.PK), at.Sort, true)
		}
		return nullScanRecord.Put(rows(replica.GlobalPK()).Records(), cursor)
	})
	if err == nil && cursor.Tables == len(tables) {
		n.s.env.Info("finished checking the null versions of this store; any repairs follow")
	}
	return err
}

// scanPage reads one page of a table, and returns the object rows that disagree with a null version in it. next is nil
// at the end of the table.
func (n *nullVersionScan) scanPage(t replica.Table[model.ObjectRow], from []byte) (stale []replica.Address,
	next []byte, err error) {
	store := n.s.tables.Store
	var keys []replica.Address
	next, err = t.Walk(store, from, model.ScanPageRows, func(at replica.Address, row model.ObjectRow) {
		if row.Winner.Versioning != bucket.Suspended {
			return
		}
		if t.ID() == replica.Version {
			at.Sort = []byte(model.ObjectKeyOf(at.Sort))
		}
		keys = append(keys, replica.Address{PK: bytes.Clone(at.PK), Sort: bytes.Clone(at.Sort)})
	})

	// The scan waits for the repair of a corrupt row, unless that has failed.
	if key, loss := replica.UnreadableRow(err); loss.IsBeyondRepair() {
		next, err = append(bytes.Clone(key), 0), nil
	}
	if err != nil {
		return nil, nil, err
	}

	for _, at := range keys {
		isStale := false
		err := store.ViewLocal(at.PK, func(r *replica.Reader) (err error) {
			isStale, err = n.s.rows.IsObjectRowStale(r, Key(at.Sort))
			return err
		})
		if isStale || err != nil { // the job reports the error, and tries again
			stale = append(stale, at)
		}
	}
	return stale, next, nil
}

// loadCursor returns the saved position. The scan starts over if that is missing or corrupt.
func (n *nullVersionScan) loadCursor() (nullScanCursor, error) {
	cursor, exists, err := nullScanRecord.Load(n.s.tables.Store.KV())
	if exists && (err != nil || cursor.Tables < 0) {
		return nullScanCursor{}, nil
	}
	return cursor, err
}
