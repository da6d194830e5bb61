package model

import (
	"time"

	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// writtenHead returns the head of the write that created v, regardless of any later amendment.
func (v Version) writtenHead() replica.Head {
	if v.replacesLastVersion() { // only its amendment has the chain
		return v.Amended
	}
	return replica.Head{Stamp: v.Stamp, ID: v.ID, Chain: v.Chain}
}

// compareStates returns -1, 0 or 1 as a is an older, the same or a newer state of a version row than b.
//
// The row of a null version holds one write after another. Writes are decided on the object row and amendments on the
// version row, so the head of an amendment can be compared only with other states of the same write.
func (t *Tables) compareStates(a, b Version) int {
	if order := a.writtenHead().Compare(b.writtenHead()); order != 0 {
		return order
	}
	return a.Head().Compare(b.Head())
}

// JoinVersions merges two states of a version row. A state whose lock was changed wins over any state without
// a lock change, so that neither a late write of the null version nor a late StateMoved record can replace a
// locked version.
func (t *Tables) JoinVersions(a, b ObjectRow) ObjectRow {
	joined := a.Join(b)
	switch order := t.compareStates(a.Winner, b.Winner); {
	case a.Winner.LockChanged && !b.Winner.LockChanged:
		joined.Winner = a.Winner
	case b.Winner.LockChanged && !a.Winner.LockChanged:
		joined.Winner = b.Winner
	case order > 0:
		joined.Winner = a.Winner
	case order < 0:
		joined.Winner = b.Winner
	}
	return joined
}

// amendedNullVersion implements replica.VoteHooks.Amends. Any other version has a row to itself.
func (o ObjectRow) amendedNullVersion() replica.Head {
	if v := o.Winner; v.Versioning == bucket.Suspended && v.Head() != v.writtenHead() {
		return v.writtenHead()
	}
	return replica.Head{}
}

// raceMax bounds the time between an amendment and a conditional write that raced with it.
const raceMax = time.Minute

// MayHaveLostNullVersion reports whether a key's null version appears to have displaced a later conditional write, as
// was possible below feature level 3.
//
// The object row remembers the last conditional write that created a version before then. That write is suspect if
// only an amendment outranks it, and it has no row of its own. But it may also have been another version, which a
// client has deleted since, so this is no proof.
func (t *Tables) MayHaveLostNullVersion(reader *replica.Reader, k Key) (bool, error) {
	null, _, err := t.Versions.Get(reader, NullSortKey(k))
	if err != nil {
		return false, err
	}
	if null.amendedNullVersion() == (replica.Head{}) {
		return false, nil
	}
	object, _, err := t.Objects.Get(reader, []byte(k))
	if err != nil {
		return false, err
	}
	if object.Lasted == (replica.ChainPosition{}) {
		return false, nil
	}

	last := Version{
		ID:    object.Lasted.Own.ID,
		Stamp: object.Lasted.Own.Stamp,
		Chain: replica.Chain{Root: object.Lasted.Root},
	}
	written, amended := null.Winner.writtenHead(), null.Winner.Amended
	if written.Compare(last.Head()) >= 0 || amended.Compare(last.Head()) <= 0 {
		return false, nil
	}

	// The amendment either started a new chain at the purge mark, or raced with the write.
	if amended.RootStamp() == written.RootStamp() && amended.Stamp > last.Stamp.Add(raceMax) {
		return false, nil
	}
	_, hasRow, err := t.Versions.Get(reader, last.OrderKey().SortKey(k))
	return !hasRow && err == nil, err
}
