package table

import (
	"bytes"
	"context"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/kv/record"
	"granary/core/store/table/replica"
)

// markScanPages is the number of pages that one call of MarkScan.Advance reads.
const markScanPages = 32

var markScanRecord = record.Declare[markScanCursor](keyspace.MarkScan, codec.Register(0x22, 1, "mark scan cursor"), nil)

// markScanCursor is the stored position of a MarkScan. It exists only while the cluster's replica sets need marks.
type markScanCursor struct {
	// Tables is the number of tables that have been scanned completely.
	Tables int `cbor:"1,keyasint,omitempty"`
	// Next is the position at which the scan of the next table continues, or nil at its start.
	Next []byte `cbor:"2,keyasint,omitempty"`
}

// MarkScan marks the rows that were written before the cluster had an even number of replicas, or before
// replica.FeatureLinearizable. It lists each once from a write quorum. It is not safe for concurrent use.
//
// Source: DESIGN.md, "Marks".
type MarkScan[T any] struct {
	Tables *Tables
	Rows   []replica.Table[T]

	// isFinished and isReset remember the stored state, so that an idle node reads nothing.
	isFinished, isReset bool
}

// Advance scans the next pages, unless the scan is finished or has to wait for a migration or a replica.
func (m *MarkScan[T]) Advance(ctx context.Context) error {
	t := m.Tables
	view, err := t.topology.View(0)
	if err != nil || len(view.Live) > 1 || !t.features.Has(replica.FeatureLinearizable) {
		return nil
	}
	if !needsMarks(view) {
		return m.reset(ctx)
	}
	m.isReset = false
	if m.isFinished || !m.canMarkAllRows() {
		return nil
	}

	cursor, _, err := m.loadCursor()
	m.isFinished = cursor.Tables >= len(m.Rows)
	if err != nil || m.isFinished {
		return err
	}
	for page := 0; page < markScanPages && cursor.Tables < len(m.Rows); page++ {
		if cursor.Next, err = m.markPage(ctx, m.Rows[cursor.Tables], cursor.Next); err != nil {
			return err
		}
		if cursor.Next == nil {
			cursor.Tables++
		}
	}
	return markScanRecord.Save(ctx, t.Store.KV(), cursor)
}

// reset makes the scan start over when marks are needed again, because the writes until then get none.
func (m *MarkScan[T]) reset(ctx context.Context) error {
	if m.isReset {
		return nil
	}
	_, exists, err := m.loadCursor()
	if exists {
		err = m.Tables.Store.KV().Update(ctx, func(w kv.Writer) error { w.Delete(markScanRecord.Key); return nil })
	}
	m.isFinished, m.isReset = false, err == nil
	return err
}

// canMarkAllRows reports whether every partition has stopped moving, and has a write quorum that is not silent.
func (m *MarkScan[T]) canMarkAllRows() bool {
	t, ok := m.Tables, true
	t.topology.EachView(func(_, _ layout.Prefix, v migration.View) {
		set := v.ReadSet()
		ok = ok && len(v.Live) == 1 && v.Step == 0 && len(set.Nodes)-t.voters.countSilent(set.Nodes) >= set.Write
	})
	return ok
}

// markPage marks the range of a page of local rows. next is nil at the end of the table.
func (m *MarkScan[T]) markPage(ctx context.Context, tab replica.Table[T], from []byte) (next []byte, err error) {
	var ranges []ListRequest // one for each partition key
	next, err = tab.Walk(m.Tables.Store, from, divergedRowsMax, func(at replica.Address, _ T) {
		if len(ranges) == 0 || !bytes.Equal(ranges[len(ranges)-1].PK, at.PK) {
			ranges = append(ranges, ListRequest{
				Subject:         "rows without a mark",
				PK:              bytes.Clone(at.PK),
				From:            ListPosition{atKey, bytes.Clone(at.Sort)},
				Max:             divergedRowsMax,
				FromWriteQuorum: true,
				awaitsMarks:     true,
			})
		}
		ranges[len(ranges)-1].End = slices.Concat(at.Sort, []byte{0})
	})

	// The scan waits for the repair of a corrupt row, unless that has failed.
	if key, loss := replica.UnreadableRow(err); loss.IsBeyondRepair() {
		next, err = slices.Concat(key, []byte{0}), nil
	}
	for _, q := range ranges {
		for more := true; more && err == nil; {
			var page ListResult[T]
			page, err = ScanRows(ctx, m.Tables, tab, q, ReadOptions{Consistency: Monotonic})
			more, q.From = page.More, page.Next
		}
	}
	return next, err
}

// loadCursor returns the stored position. The scan starts over if that is missing or corrupt.
func (m *MarkScan[T]) loadCursor() (cursor markScanCursor, exists bool, err error) {
	cursor, exists, err = markScanRecord.Load(m.Tables.Store.KV())
	if exists && (err != nil || cursor.Tables < 0) {
		return markScanCursor{}, true, nil
	}
	return cursor, exists, err
}
