package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/store/table/merkle"
)

// ErrUnreadable means that a stored row fails its checksum. The row is not absent, but its content is unknown
// here. The replica neither returns it nor votes on it until it has a copy from others.
var ErrUnreadable = rpc.RegisterError("table.unreadable", errors.New("unreadable row"))

// unreadable is an ErrUnreadable with the row's local key.
type unreadable struct {
	key []byte
	err error
}

// Error implements error.
func (u *unreadable) Error() string { return fmt.Sprintf("%v: %v", ErrUnreadable, u.err) }

// Unwrap returns kind and cause.
func (u *unreadable) Unwrap() []error { return []error{ErrUnreadable, u.err} }

// AtKey adds the row's key to the error of reading it.
func AtKey(key []byte, err error) error {
	if !errors.Is(err, codec.ErrCorrupt) {
		return err
	}
	return &unreadable{bytes.Clone(key), err}
}

// watchedStore is a store whose transactions report the rows that they could not read.
type watchedStore struct {
	kv.Store
	found func(key []byte)
}

// View implements kv.Store.
func (s watchedStore) View(f func(kv.Reader) error) error { return s.report(s.Store.View(f)) }

// Update implements kv.Store.
func (s watchedStore) Update(ctx context.Context, f func(kv.Writer) error) error {
	return s.report(s.Store.Update(ctx, f))
}

func (s watchedStore) report(err error) error {
	if err == nil {
		return nil
	}
	if u := (*unreadable)(nil); errors.As(err, &u) {
		s.found(u.key)
	}
	return err
}

// Replace implements Schema. It stores value in place of an unreadable row, or removes the row if value is
// nil. OnMerge does not run: it ran here when the row was first merged, as at the other replicas.
func (t *Table[T]) Replace(tx *Tx, key, stored, value []byte) error {
	at := t.at(key)
	was := t.tree(tx).Recount(key, stored)
	var is merkle.Digest
	var row *T
	if value == nil {
		tx.w.Delete(key)
	} else {
		v, err := t.Decode(value)
		if err != nil {
			return err
		}
		if is, err = t.put(tx, at, key, value, v); err != nil {
			return err
		}
		row = &v
	}
	t.tree(tx).Change(key, was, is)
	if t.def.OnRepair == nil {
		return nil
	}
	if err := t.def.OnRepair(tx, at, row); !errors.Is(err, ErrUnreadable) {
		return err
	}
	return nil
}

// put stores a copy of a row from other replicas, and returns its digest. This replica has no memory of votes
// on it.
func (t *Table[T]) put(tx *Tx, at Address, key, value []byte, v T) (is merkle.Digest, err error) {
	rec := record{Row: value}
	if t.def.Head != nil {
		rec.Forgot = t.def.Head(v).Stamp
	}
	if t.def.Parts != nil {
		whole, err := t.def.Parts(&tx.Reader, at, v, func(Row) {})
		if err != nil && !errors.Is(err, ErrUnreadable) { // the repair of a part may wait for this one
			return is, err
		}
		rec.Lacks = !whole
	}
	sealed, err := codec.Seal(t.def.Kind, t.def.Version, rec)
	if err != nil {
		return is, err
	}
	tx.w.Put(key, sealed)
	reindex(tx.w, nil, t.entryOf(key, v))
	return t.digestOfRecord(key, rec), nil
}

// PartOf implements Schema.
func (t *Table[T]) PartOf(r *Reader, at Address) (table ID, sort []byte, needed bool, err error) {
	if t.def.PartOf == nil {
		return 0, nil, false, nil
	}
	return t.def.PartOf(r, at)
}
