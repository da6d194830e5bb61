package replica

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"granary/core/lib/codec"
	"granary/core/lib/errcode"
)

// ErrUnsupportedRow means that a row is intact, but that this program cannot decode it, typically because a newer
// release wrote it. Operations that need the row fail. Unlike an unreadable row, it is never replaced or removed.
var ErrUnsupportedRow = errcode.Register("table.unsupported_row", errors.New("unsupported row"))

// largeRecordBytes is the size from which a table remembers that a record has a supported format.
const largeRecordBytes = 4 << 10

// wrapDecodeError adds the table's name to an error of package codec, and ErrUnsupportedRow unless it reports
// damage or a read error.
func (t *typedTable[T]) wrapDecodeError(err error) error {
	switch {
	case err == nil:
		return nil
	case codec.IsUnreadable(err):
		return fmt.Errorf("table %s: %w", t.def.Name, err)
	}
	return fmt.Errorf("table %s: %w: %w", t.def.Name, ErrUnsupportedRow, err)
}

// CheckFormat implements Schema.
func (t *typedTable[T]) CheckFormat(row []byte) error { return t.wrapDecodeError(codec.Check[T](row)) }

// Unseal implements Schema. Many callers pick fields from the result without decoding it, so this is where they
// are protected from rows that they would misread.
func (t *typedTable[T]) Unseal(stored []byte) ([]byte, error) {
	row, err := t.openRecord(stored)
	if err != nil {
		return nil, t.wrapDecodeError(err)
	}

	// The row of an object with 10,000 parts is read once for each of them during garbage collection.
	id := uint64(len(stored))<<32 | uint64(binary.BigEndian.Uint32(stored[len(stored)-crc32.Size:]))
	if id == t.lastLargeRecord.Load() {
		return row, nil
	}
	if err := t.CheckFormat(row); err != nil {
		return nil, err
	}
	if len(stored) >= largeRecordBytes {
		t.lastLargeRecord.Store(id)
	}
	return row, nil
}

// seal encodes the stored record of a row.
func (t *typedTable[T]) seal(rec storedRow) ([]byte, error) {
	return codec.Seal(t.def.Kind, t.def.Kind.NewestVersion(), rec)
}

// openRecord verifies a stored record, except for the format of the row in it, and returns that row.
func (t *typedTable[T]) openRecord(stored []byte) ([]byte, error) {
	_, payload, err := codec.Open(stored, t.def.Kind)
	if err != nil {
		return nil, err
	}
	row, ok := rowInRecord(payload)
	switch {
	case !ok:
		var rec storedRow
		err = codec.Unmarshal(payload, &rec)
		return rec.Row, err
	case payload[0] != cborMap<<5|1: // the row is not the only field
		err = codec.Check[storedRow](payload)
	}
	return row, err
}

// ReportRowError queues the row for repair if err is a local ErrUnreadable, and tells the operator if it is an
// ErrUnsupportedRow. It reports whether err is either. The error of a transaction is reported automatically, so
// only code that skips a row has to call it. It does not block, and may be called in a transaction.
func (s *Store) ReportRowError(err error) bool {
	if err == nil {
		return false
	}
	if u, ok := errors.AsType[*unreadableError](err); ok {
		u.loss = s.onUnreadable(u.key, u.err)
		return true
	}
	if !errors.Is(err, ErrUnsupportedRow) {
		return false
	}
	s.env.Count("table_unsupported_rows_total", 1)
	if first := err; s.firstUnsupported.CompareAndSwap(nil, &first) {
		s.env.Error("this version of granary cannot read a row, and leaves it unchanged", "err", err)
	}
	return true
}

// IsBeyondRepair reports whether err is a local ErrUnreadable of a row that the other replicas are known to be unable
// to repair. It queues any other unreadable row for repair, and may be called in a transaction.
func (s *Store) IsBeyondRepair(err error) bool {
	u, ok := errors.AsType[*unreadableError](err)
	return ok && s.onUnreadable(u.key, u.err).IsBeyondRepair()
}

// UnsupportedRowError returns the first ErrUnsupportedRow that was reported since the node started, or nil.
func (s *Store) UnsupportedRowError() error {
	if err := s.firstUnsupported.Load(); err != nil {
		return *err
	}
	return nil
}
