package model

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"granary/core/lib/hlc"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// RowVersionID returns the version ID under which the version's row is read. An object that predates versioning is
// the null version.
func (v Version) RowVersionID() string { return cmp.Or(v.S3VersionID(), NullVersion) }

// NewerThan reports whether v precedes o in a listing of their key's versions.
func (v Version) NewerThan(o Version) bool {
	a, b := v.OrderKey(), o.OrderKey()
	return bytes.Compare(a[:], b[:]) > 0
}

// OutdatedBy reports whether object row state v is a stale copy of a version that has since been amended or
// deleted. row is the state of the version row.
func (v Version) OutdatedBy(row Version) bool {
	return v.IsListable() && v.ID == row.ID && v.RowVersionID() == row.RowVersionID() && v.Head() != row.Head() &&
		(!row.IsListable() || v.SourceAmended < row.Amended.Stamp)
}

// MayHaveMissedEditOf reports whether object row state v is a later null version whose condition may have been checked
// against the null version in row as it was before its edit.
func (v Version) MayHaveMissedEditOf(row Version) bool {
	return v.Versioning == bucket.Suspended && row.RowVersionID() == NullVersion && v.NewerThan(row) &&
		v.writtenHead().IsConditional() && !v.replacesLastVersion()
}

// isRestored reports whether object row state v was copied from a version row by replaceObjectRow, after a
// version was amended or deleted, instead of being written by a client.
func (v Version) isRestored() bool {
	return v.Amended != (replica.Head{}) && (v.Versioning != bucket.Unversioned || v.State == StateMarker)
}

// replacesLastVersion reports whether v is the tombstone that replaceObjectRow writes when a key has no version left,
// or the null version that a later write has made of it. No other conditional amendment has the ID of its state.
func (v Version) replacesLastVersion() bool { return v.Amended.IsConditional() && v.Amended.ID == v.ID }

// HidesNewerVersion reports whether object row state v was restored from an older version although the more
// recent version newest exists. This happens if the write of newest was never acknowledged and propagated
// only later.
func (v Version) HidesNewerVersion(newest Version) bool {
	return v.isRestored() && newest.IsListable() && newest.writtenHead().Compare(v.Head()) < 0 &&
		(!v.IsListable() || newest.NewerThan(v))
}

// MayHideVersionAt reports whether a repair that has read object row state v may be about to replace it with the
// version at a position; see HidesNewerVersion. That excludes the version that v has replaced, which was deleted
// before v was written.
func (v Version) MayHideVersionAt(position VersionOrder) bool {
	replaced, own := v.Amended.Replaced(), v.OrderKey()
	if position == (Version{ID: replaced.ID, Stamp: replaced.Stamp, Chain: replaced.Chain}).OrderKey() {
		return false
	}
	return v.isRestored() && (!v.IsListable() || bytes.Compare(position[:], own[:]) > 0)
}

// MissedWriteOf reports whether object row state v has not received the write of version newest. This persists
// if the write was never acknowledged and only its version row propagated before the replica holding both
// rows was lost.
func (v Version) MissedWriteOf(newest Version) bool {
	return newest.IsListable() && newest.Amended == (replica.Head{}) && v.Head().Compare(newest.Head()) < 0
}

// CanRestoreObjectRow reports whether object row state now has missed the write of version v, and this replica may
// rebuild the row from v.
func (t *Tables) CanRestoreObjectRow(reader *replica.Reader, now, v Version) (bool, error) {
	switch {
	case !now.MissedWriteOf(v):
		return false, nil
	case v.Versioning == bucket.Versioned:
		return true, nil
	case now.State != 0:
		return true, nil
	}

	// Reads of version 0.2 could store an unversioned object as a null version, which outlived the object's
	// deletion. A missing object row therefore proves nothing once such a deletion may have been purged.
	gc, err := reader.GCState()
	purged := gc.Purged
	if gc.CopiedWatermark == hlc.StampMax { // a copy adopts the purge mark last, but the closed timestamp first
		purged = gc.Closed
	}
	return err == nil && v.Stamp > purged, err
}

// flagObjectRowIfStale flags an object row for background repair if it disagrees with the key's local version
// rows, and clears the flag otherwise. This catches unacknowledged writes that arrive after a version change
// has finished. A corrupt row must not fail the merge of another row, so a read error only sets the flag.
func (t *Tables) flagObjectRowIfStale(tx *replica.Tx, key []byte) {
	differs, err := t.IsObjectRowStale(&tx.Reader, Key(key))
	t.Objects.SetFlag(tx, key, differs || err != nil)
}

// IsObjectRowStale reports whether the local object row of a key disagrees with its local version rows.
func (t *Tables) IsObjectRowStale(reader *replica.Reader, k Key) (bool, error) {
	object, _, err := t.Objects.Get(reader, []byte(k))
	now := object.Winner
	if err == nil && now.IsListable() {
		var row ObjectRow
		row, _, err = t.Versions.Get(reader, now.SortKey(k))
		if now.OutdatedBy(row.Winner) {
			return true, nil
		}
	}
	if err != nil {
		return false, err
	}
	null, _, nullErr := t.Versions.Get(reader, NullSortKey(k))
	newest, err := t.nextLiveVersion(reader, NullSortKey(k))
	if err := errors.Join(nullErr, err); err != nil {
		return false, err
	}

	hides := now.HidesNewerVersion(null.Winner) || now.HidesNewerVersion(newest)
	if hides || now.MissedWriteOf(newest) || t.isAheadOfNullRow(now, null.Winner) {
		return true, nil
	}
	return t.CanRestoreObjectRow(reader, now, null.Winner)
}

// isAheadOfNullRow reports whether object row state now is a null version that ensureVersionRow would store in place of
// null. Only a merge below feature level 3 can have left the rows in this state.
func (t *Tables) isAheadOfNullRow(now, null Version) bool {
	return now.Versioning == bucket.Suspended && now.IsListable() && now.SourceAmended == 0 && !null.LockChanged &&
		null.writtenHead().Compare(now.writtenHead()) < 0
}

// RestoreNullVersion stores the null version that the local object row holds in its version row, if that has an older
// write or is missing. current is the state of the object row at a quorum. A store that was rolled back may hold
// another one, which has been deleted and purged since.
func (t *Tables) RestoreNullVersion(tx *replica.Tx, k Key, current Version) error {
	object, _, err := t.Objects.Get(&tx.Reader, []byte(k))
	if err != nil {
		return err
	}
	if object.Winner.Head() != current.Head() {
		return nil
	}
	return t.ensureVersionRow(tx, k, object.Winner)
}

// ensureVersionRow stores the version row of v, which has just become the state of the object row, if this replica
// lacks it. A write sends both rows together, but reads, Paxos rounds and anti-entropy copy one row at a time. If the
// write was never acknowledged, the only replica with the version row may then be lost.
//
// This cannot revive a deleted version, because its tombstone is kept until every replica has replaced the object row.
func (t *Tables) ensureVersionRow(tx *replica.Tx, k Key, v Version) error {
	// A quorum has decided each amendment, so an amended version has its row on other replicas.
	if v.Versioning == bucket.Unversioned || !v.IsListable() || v.SourceAmended != 0 {
		return nil
	}
	v.Amended = replica.Head{} // if set, it is the head of the write that restored the object row
	v.SourceHasBallot = false

	row, found, err := t.Versions.Get(&tx.Reader, v.SortKey(k))
	if err != nil {
		// A corrupt row must not fail the merge of another row. It is repaired from another replica.
		return nil
	}
	if found && t.compareStates(row.Winner, v) >= 0 {
		return nil
	}
	return t.Versions.Merge(tx, v.SortKey(k), ObjectRow{Winner: v})
}

// onRowLoss runs after an object row or a version row was removed because no replica can read it. The object row of a
// versioned key is a copy of its newest version row, so either one can be rebuilt from the other.
func (t *Tables) onRowLoss(tx *replica.Tx, k Key) error {
	if err := t.MarkKeyContentAsGarbage(tx, []byte(k)); err != nil {
		return err
	}
	object, found, err := t.Objects.Get(&tx.Reader, []byte(k))
	if err != nil {
		return err
	}
	if found {
		v := object.Winner
		sort := v.SortKey(k)
		if !v.IsListable() || v.Versioning == bucket.Unversioned ||
			t.Versions.HasRowInRange(&tx.Reader, sort, append(slices.Clip(sort), 0)) {
			return nil
		}
		return t.Versions.Merge(tx, sort, ObjectRow{Winner: v})
	}

	// If this replica has missed a newer version, the merge hooks and anti-entropy correct the row.
	newest, err := t.nextLiveVersion(&tx.Reader, NullSortKey(k))
	if err != nil {
		return err
	}
	null, _, err := t.Versions.Get(&tx.Reader, NullSortKey(k))
	if null.Winner.IsListable() && (!newest.IsListable() || null.Winner.NewerThan(newest)) {
		newest = null.Winner
	}
	if err != nil {
		return err
	}
	if !newest.IsListable() {
		return nil
	}
	newest.Pending = false
	return t.Objects.Merge(tx, []byte(k), ObjectRow{Winner: newest})
}
