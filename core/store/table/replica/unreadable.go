package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"granary/core/lib/codec"
	"granary/core/lib/errcode"
	"granary/core/lib/kv"
	"granary/core/store/table/merkle"
)

var errUnreadable = errors.New("unreadable row")

// An error travels under the first registered code that it matches, so the more specific one comes first.
var (
	// ErrReadFailed means that a replica's disk has returned an error instead of a row, which may be intact. It also
	// matches ErrUnreadable.
	ErrReadFailed = errcode.Register("table.read_failed", fmt.Errorf("%w that may be intact", errUnreadable))
	// ErrLost means that every replica has been asked for a row, and none can read it. It also matches ErrUnreadable.
	ErrLost = errcode.Register("table.lost", fmt.Errorf("%w without an intact replica", errUnreadable))
	// ErrUnreadable means that a stored row fails its checksum, or that the disk cannot read it. The row exists, but
	// its content is unknown. The replica neither returns the row nor votes on it until it is readable or repaired.
	ErrUnreadable = errcode.Register("table.unreadable", errUnreadable)
)

// Loss classifies an unreadable row by the answers of the other replicas.
type Loss uint8

const (
	// NoLoss means that the row can be repaired, or that a replica has not answered yet.
	NoLoss Loss = iota
	// Uncertain means that a readable copy remains, but that nothing proves it to be current.
	Uncertain
	// Lost means that no replica has a readable copy.
	Lost
	// ReadFailed means that the row cannot be repaired at present, but that a copy which a disk fails to read, on this
	// replica or another, may be intact.
	ReadFailed
)

// IsBeyondRepair reports whether the row's content is known to be gone, so that waiting for it is pointless.
func (l Loss) IsBeyondRepair() bool { return l == Uncertain || l == Lost }

// unreadableError is an ErrUnreadable that carries the row's local key.
type unreadableError struct {
	key  []byte
	err  error
	loss Loss // set by Store.ReportRowError
}

func (u *unreadableError) kind() error {
	if u.loss == ReadFailed || errors.Is(u.err, codec.ErrReadFailed) {
		return ErrReadFailed
	}
	if u.loss == Lost {
		return ErrLost
	}
	return ErrUnreadable
}

// Error implements error.
func (u *unreadableError) Error() string { return fmt.Sprintf("%v: %v", u.kind(), u.err) }

// Unwrap returns ErrUnreadable, ErrReadFailed or ErrLost, and the underlying error.
func (u *unreadableError) Unwrap() []error { return []error{u.kind(), u.err} }

// UnreadableRow returns the local key of the row that caused an ErrUnreadable on this node, or nil for any other
// error. loss is NoLoss until the error has been passed to Store.ReportRowError.
func UnreadableRow(err error) (key []byte, loss Loss) {
	if u, ok := errors.AsType[*unreadableError](err); ok {
		return u.key, u.loss
	}
	return nil, NoLoss
}

// WrapUnreadable converts codec.ErrCorrupt and codec.ErrReadFailed into an ErrUnreadable that carries the row's local
// key, so that the row is queued for repair. It adds the key to an ErrUnsupportedRow, and returns other errors
// unchanged.
func WrapUnreadable(key []byte, err error) error {
	if errors.Is(err, ErrUnsupportedRow) {
		return fmt.Errorf("row %.80x: %w", bytes.Clone(key), err)
	}
	if !codec.IsUnreadable(err) {
		return err
	}
	return &unreadableError{key: bytes.Clone(key), err: err}
}

// reportingStore is a kv.Store that passes the errors of its transactions to Store.ReportRowError.
type reportingStore struct {
	kv.Store
	rows *Store
}

// View implements kv.Store.
func (s reportingStore) View(f func(kv.Reader) error) error {
	err := s.Store.View(f)
	s.rows.ReportRowError(err)
	return err
}

// Update implements kv.Store.
func (s reportingStore) Update(ctx context.Context, f func(kv.Writer) error) error {
	err := s.Store.Update(ctx, func(w kv.Writer) error {
		return s.rows.space.refundOnError(func() error { return f(w) })
	})
	s.rows.ReportRowError(err)
	return err
}

// ReplaceUnreadable implements Schema. It stores value in place of an unreadable row, or removes the row if value is
// nil. OnMerge is not called, because it already ran when the row was first merged.
func (t *typedTable[T]) ReplaceUnreadable(tx *Tx, key, stored, value, lost []byte) error {
	return t.replaceUnreadable(tx, key, stored, value, lost, t.def.OnRepair)
}

// RemoveLost implements Schema.
func (t *typedTable[T]) RemoveLost(tx *Tx, key, stored []byte) error {
	hook := t.def.OnRepair
	if t.def.OnLoss != nil {
		hook = func(tx *Tx, at Address, _ *T) error { return t.def.OnLoss(tx, at) }
	}
	return t.replaceUnreadable(tx, key, stored, nil, nil, hook)
}

// IsReplaceable implements Schema.
func (t *typedTable[T]) IsReplaceable(r *Reader, at Address) bool {
	return t.def.Replaceable != nil && t.def.Replaceable(r, at)
}

// replaceUnreadable overwrites the record stored at a local key with the encoded row value, or deletes it if
// value is nil. It cannot be an ordinary merge, which needs the old row to update the indexes and the Merkle
// tree, the sums of row hashes that replicas compare. lost is the row as it was before the damage, or nil if
// that is unknown. hook may be nil.
func (t *typedTable[T]) replaceUnreadable(tx *Tx, key, stored, value, lost []byte,
	hook func(*Tx, Address, *T) error) error {
	at := t.addressOf(key)

	// An intact row is replaced if one of its dependents, the rows that hold its content, is lost. Only then
	// are its index entries known. An unsupported row is not damaged but written by a newer version, and must
	// stay.
	if old, err := t.decodeStored(stored); err == nil {
		updateIndexes(tx.w, t.indexKeys(key, old), nil)
	} else if errors.Is(err, ErrUnsupportedRow) {
		return WrapUnreadable(key, err)
	}

	// The tree still includes the hash of the undamaged row, which has to be subtracted. If that row is
	// unknown, the range around it is recounted. This is the second choice, because a recount also erases the
	// hashes of other unreadable rows nearby, which their repair may need.
	var was, digest merkle.Digest
	if lost != nil {
		was = t.digestOfRecord(key, storedRow{Row: lost})
	} else {
		was = t.merkleTree(tx).RecountCorruptRow(key, stored)
	}

	// Tables with births, such as that of the access keys, record old deletions as ranges of creation times.
	// The replacement may come from a replica that has missed one, and must not revive a deleted key.
	if t.def.Births != nil {
		deleteBirthEntries(tx.w, key)
		if value != nil {
			var err error
			if value, err = t.filterCollected(tx, value); err != nil {
				return err
			}
		}
	}

	var row *T
	if value == nil {
		tx.w.Delete(key)
	} else {
		v, err := t.Decode(value)
		if err != nil {
			return err
		}
		if digest, err = t.putRepaired(tx, at, key, value, v); err != nil {
			return err
		}
		row = &v
	}
	t.merkleTree(tx).UpdateRow(key, was, digest)

	// The detailed usage figures may have been computed while the row was unreadable, and so without it.
	if was.Usage.Breakdown != (merkle.Breakdown{}) {
		t.merkleTree(tx).CorrectBreakdown(key)
	}

	// The hook corrects what was derived from the old row, such as counts and queues. If it needs another
	// unreadable row, this repair must still commit, or two such rows would block each other. The last repair
	// completes the work.
	if hook == nil {
		return nil
	}
	if err := hook(tx, at, row); !errors.Is(err, ErrUnreadable) {
		return err
	}
	return nil
}

// putRepaired stores a row recovered from other replicas and returns its digest. This replica's earlier votes
// on the row are marked as forgotten.
func (t *typedTable[T]) putRepaired(tx *Tx, at Address, key, value []byte, v T) (digest merkle.Digest, err error) {
	rec := storedRow{Row: value}
	tx.updateStanding(&rec, Head{}, t.headOf(&v))
	if t.def.Head != nil {
		rec.ForgottenUpTo = t.def.Head(v).Stamp
	}

	if t.def.Dependents != nil {
		whole, err := t.def.Dependents(&tx.Reader, at, v, func(Row) {})
		if err != nil && !errors.Is(err, ErrUnreadable) { // an unreadable dependent may be waiting for this repair
			return digest, err
		}
		t.recordCompleteness(tx.store, &tx.Reader, at, &rec, whole)
	}

	sealed, err := t.seal(rec)
	if err != nil {
		return digest, err
	}

	tx.w.Put(key, sealed)
	updateIndexes(tx.w, nil, t.indexKeys(key, v))
	return t.digestOfRecord(key, rec), nil
}

// DependentOf returns the local keys of the rows that need the dependent at an address, such as the object and the
// version that share a block list.
func (t *typedTable[T]) DependentOf(r *Reader, at Address) (keys [][]byte, err error) {
	if t.def.DependentOf == nil {
		return nil, nil
	}
	return t.def.DependentOf(r, at)
}

// IsImmutable applies the table's Immutable hook to an encoded row.
func (t *typedTable[T]) IsImmutable(row []byte) bool {
	if t.def.Immutable == nil {
		return false
	}
	v, err := t.Decode(row)
	return err == nil && t.def.Immutable(v)
}
