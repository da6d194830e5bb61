package model

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"granary/core/lib/hlc"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// Terms used in this file:
//
//   - Each version of a key has a version row, and the key's object row is a copy of the newest one. The
//     state that a row holds is its Winner.
//   - A version has moved (StateMoved) if its write was retried with a later timestamp. It then has a new row
//     under a new version ID, with the same content.
//   - A deletion (StateRemoved) or an amendment, which changes metadata, is decided with Paxos on the version
//     row. It is Pending until the object row reflects it.
//   - Blocks that are discarded or marked as garbage are freed later, and only if no row references them
//     then.
//   - A flag on a row asks this replica's background job to repair it.
//   - The change feed records the changes of a bucket for event notifications and bucket replication.

// NullVersion is the version ID of a version written before versioning was enabled or while it was suspended.
// A key has at most one null version.
const NullVersion = "null"

// ErrBadVersion means that a version ID is malformed.
var ErrBadVersion = errors.New("invalid version id")

// VersionOrder is the sort position of a version among those of its key, and the source of its version ID. It
// orders like replica.Head: by the root ballot, then by the ballot of the conditional write, if any. Each
// ballot contributes its timestamp and the first half of its ID.
type VersionOrder [2 * BallotOrderLen]byte

// BallotOrderLen is the length of one ballot in a VersionOrder. For an unconditional write, the remaining
// bytes are zero.
const BallotOrderLen = 16

// OrderKey returns the position of v among the versions of its key.
func (v Version) OrderKey() (p VersionOrder) {
	root, own := replica.Ballot{Stamp: v.Stamp, ID: v.ID}, replica.Ballot{}
	if v.Chain != (replica.Chain{}) {
		root, own = v.Chain.Root, root
	}
	for i, b := range []replica.Ballot{root, own} {
		binary.BigEndian.PutUint64(p[BallotOrderLen*i:], uint64(b.Stamp))
		copy(p[BallotOrderLen*i+8:BallotOrderLen*(i+1)], b.ID[:])
	}
	return p
}

// S3VersionID returns the client-visible version ID, or "" for an unversioned object.
func (v Version) S3VersionID() string {
	switch v.Versioning {
	case bucket.Unversioned:
		return ""
	case bucket.Suspended:
		return NullVersion
	}
	return base64.RawURLEncoding.EncodeToString(v.OrderKey().Bytes())
}

// Sort keys of version rows:
//
//	escaped key | 0                  the most recently written null version
//	escaped key | 1 | ^order         any other version, newest first
const (
	sortNull  = 0
	sortOrder = 1
)

// VersionSortKey returns the sort key of the version row for a client-visible version ID.
//
// Errors: ErrBadVersion.
func VersionSortKey(k Key, name string) ([]byte, error) {
	if name == NullVersion {
		return NullSortKey(k), nil
	}
	raw, err := base64.RawURLEncoding.DecodeString(name)
	if err != nil || (len(raw) != BallotOrderLen && len(raw) != 2*BallotOrderLen) {
		return nil, fmt.Errorf("%w %.80q", ErrBadVersion, name)
	}
	var p VersionOrder
	copy(p[:], raw)
	return p.SortKey(k), nil
}

// NullSortKey returns the sort key of a key's null version, which precedes those of its other versions.
func NullSortKey(k Key) []byte { return append(EscapeKey(k), sortNull) }

// SortKey returns the sort key of the version row at this position.
func (o VersionOrder) SortKey(k Key) []byte {
	for i := range o {
		o[i] ^= 0xff
	}
	return append(append(EscapeKey(k), sortOrder), o[:]...)
}

// SortKey returns the sort key of the version's row.
func (v Version) SortKey(k Key) []byte {
	if v.Versioning == bucket.Versioned {
		return v.OrderKey().SortKey(k)
	}
	return NullSortKey(k)
}

// BuildRows returns the rows that write v as the new state of a key: the version row, unless the write is
// unversioned, followed by the object row.
func (t *Tables) BuildRows(k Key, v Version) (rows []replica.Row, err error) {
	object := ObjectRow{Winner: v}
	if v.Versioning != bucket.Unversioned {
		row, err := t.Versions.EncodeRow(v.SortKey(k), object)
		if err != nil {
			return nil, err
		}
		rows = append(rows, row)
	}
	row, err := t.Objects.EncodeRow([]byte(k), object)
	return append(rows, row), err
}

// AttemptStamps records the timestamps of the earlier attempts of a write. Each retry with a later timestamp
// gives the version a new ID, so the earlier IDs must be marked as moved.
type AttemptStamps struct{ Stamps []hlc.Stamp }

// KeepsEveryAttempt reports whether each stored attempt to write v remains a version. That holds for the completion of
// a multipart upload, because a repeated request may have found any attempt and acknowledged its version ID.
func (v Version) KeepsEveryAttempt() bool {
	return v.Versioning == bucket.Versioned && len(v.Upload) > 0
}

// BuildAttemptRows returns the rows for an attempt that has just been given a timestamp. They include a
// StateMoved record under the version ID of each earlier attempt, unless v.KeepsEveryAttempt.
func (a *AttemptStamps) BuildAttemptRows(t *Tables, k Key, v Version) (rows []replica.Row, err error) {
	if v.Versioning == bucket.Versioned && !v.KeepsEveryAttempt() {
		earlier := a.Stamps
		a.Stamps = append(a.Stamps, v.Stamp)
		for _, stamp := range earlier {
			old := Version{ID: v.ID, Stamp: stamp, State: StateMoved, Versioning: v.Versioning, Amended: v.Head()}
			row, err := t.Versions.EncodeRow(old.SortKey(k), ObjectRow{Winner: old})
			if err != nil {
				return nil, err
			}
			rows = append(rows, row)
		}
	}
	state, err := t.BuildRows(k, v)
	return append(rows, state...), err
}

// registerVersions registers the version table. It uses the same row type as the object table, but replicas
// do not vote on timestamps: a version is written once and changed only by conditional writes.
func (t *Tables) registerVersions(to *replica.Registry) {
	t.Versions = replica.Register(to, replica.TableDef[ObjectRow]{
		ID:    replica.Version,
		Name:  "version",
		Kind:  kindVersion,
		PKLen: pkLen,
		Join:  t.JoinVersions,
		Index: indexVersion,
		Clone: ObjectRow.clone,
		VoteHooks: replica.VoteHooks[ObjectRow]{
			Last:      func(o ObjectRow) replica.Head { return o.Winner.Head() },
			Amends:    ObjectRow.amendedNullVersion,
			Decided:   func(o ObjectRow) replica.Ballot { return o.Decided },
			Decide:    ObjectRow.withDecided,
			Standings: true,
		},
		ListHooks: replica.ListHooks[ObjectRow]{
			Live:     func(o ObjectRow) bool { return o.Winner.IsListable() },
			Summary:  projectEncodedVersion,
			Foldable: EscapedKeyLen,
			Unfinished: func(row []byte) bool {
				return pickState(row) == StateRemoved &&
					replica.PickAt(row, fieldObjectWinner, fieldVersionPending) != nil
			},
			Originals: &replica.Originals{
				Table:         t.Objects.Schema(),
				IsOriginal:    isUnversionedWrite,
				ConvertedSort: func(key []byte) []byte { return NullSortKey(Key(key)) },
				FirstSortFrom: firstKeyWithNullVersionFrom,
			},
		},
		DependentHooks: replica.DependentHooks[ObjectRow]{
			Dependents: func(reader *replica.Reader, at replica.Address, o ObjectRow,
				f func(replica.Row)) (bool, error) {
				return t.ForEachContentRow(reader, []byte(ObjectKeyOf(at.Sort)), o.Winner, f)
			},
		},
		GCHooks: replica.GCHooks[ObjectRow]{
			Newest:        ObjectRow.newestStamp,
			Oldest:        ObjectRow.oldestStamp,
			Tombstone:     ObjectRow.isTombstone,
			OnCollect:     t.onVersionCollect,
			ConvertedFrom: originalOfVersionRow,
		},
		TxHooks: replica.TxHooks[ObjectRow]{
			Validate: t.admitVersion,
			OnMerge:  t.onVersionMerge,
			OnRepair: func(tx *replica.Tx, at replica.Address, is *ObjectRow) error {
				t.Versions.SetFlag(tx, at.Sort, is != nil && is.Winner.Pending)
				return t.MarkKeyContentAsGarbage(tx, []byte(ObjectKeyOf(at.Sort)))
			},
			OnLoss: func(tx *replica.Tx, at replica.Address) error {
				t.Versions.SetFlag(tx, at.Sort, false)
				return t.onRowLoss(tx, ObjectKeyOf(at.Sort))
			},
			// The row holds the version's lock, and a lock that cannot be read counts as a lock.
			Replaceable: func(reader *replica.Reader, at replica.Address) bool {
				return !t.writeLocks.MayHaveObjectLock(reader, BucketOf(at.PK))
			},
			Verify: func(reader *replica.Reader, at replica.Address, o ObjectRow) error {
				return t.verifyObject(reader, []byte(ObjectKeyOf(at.Sort)), o)
			},
		},
		SpaceHooks: replica.SpaceHooks[ObjectRow]{Usage: usageOfVersion, Growth: growthOfObject},
	})
}

// projectEncodedVersion is like projectEncodedObject for version rows, for which delete markers also count as live.
func projectEncodedVersion(dst, row []byte) (projected []byte, live bool, err error) {
	dst, live, err = projectEncodedObject(dst, row)
	return dst, live || pickState(row) == StateMarker, err
}

// admitObject refuses a coordinator's write to a closed bucket, or a write that assumed the wrong versioning
// state.
func (t *Tables) admitObject(tx *replica.Tx, at replica.Address, _ *ObjectRow, in ObjectRow) error {
	if v := in.Winner; v.Original != nil && v.Versioning != bucket.Unversioned { // written under an earlier state
		return t.writeLocks.CheckWritable(&tx.Reader, BucketOf(at.PK))
	}
	if v := in.Winner; tx.Origin() != replica.Coordinator || v.Amended != (replica.Head{}) {
		return t.writeLocks.CheckWritable(&tx.Reader, BucketOf(at.PK))
	}
	if err := t.writeLocks.CheckObjectWritable(tx, BucketOf(at.PK), in.Winner.Versioning); err != nil {
		return err
	}
	return t.checkNoUnversionedProposal(tx, at, in.Winner)
}

// RefusedVersionChange is the code with which a replica refuses to delete or amend a version.
const RefusedVersionChange = "version-change"

// admitVersion validates a coordinator's write of a version row against the version's object lock and the
// bucket's write lock.
func (t *Tables) admitVersion(tx *replica.Tx, at replica.Address, old *ObjectRow, in ObjectRow) error {
	if old != nil && t.compareStates(old.Winner, in.Winner) < 0 {
		if err := t.CheckLockAllowsChange(Key(ObjectKeyOf(at.Sort)), old.Winner, in.Winner); err != nil {
			return &replica.Refusal{Code: RefusedVersionChange, Msg: err.Error()}
		}
	}
	if in.isTombstone() && in.Applied != 0 { // clearing a pending deletion is allowed even after the bucket is deleted
		return nil
	}
	if err := checkNotCollected(tx, old, in); err != nil {
		return err
	}
	return t.writeLocks.CheckWritable(&tx.Reader, BucketOf(at.PK))
}

// checkNotCollected refuses to clear Pending in a version that has been deleted and purged since its coordinator read
// it. That write repeats the whole version under a new timestamp, so the closed timestamp does not stop it.
func checkNotCollected(tx *replica.Tx, old *ObjectRow, in ObjectRow) error {
	hasVersion := old != nil && old.Winner.State != 0
	if in.Applied == 0 || hasVersion {
		return nil
	}
	collected, err := tx.WasCollected(in.Winner.Head().Stamp)
	if collected {
		return &replica.Refusal{Code: RefusedVersionChange, Msg: "the version has been deleted"}
	}
	return err
}

// AsNullVersion converts an unversioned object into the null version, for when a versioned write overwrites
// it. A deleted object becomes a tombstone, so that replicas that missed the deletion cannot resurrect it.
func (v Version) AsNullVersion() Version {
	if !v.Exists() {
		v.State = StateRemoved
	}
	v.Versioning = bucket.Suspended
	return v
}

// originalOfVersionRow implements replica.GCHooks.ConvertedFrom: a null version may still be an unversioned object.
func originalOfVersionRow(sort []byte) (replica.TableID, []byte) {
	if VersionIDOf(sort) != NullVersion {
		return 0, nil
	}
	return replica.Object, []byte(ObjectKeyOf(sort))
}

// nullVersionOfObjectRow implements replica.GCHooks.ConvertedTo: a version may have overwritten an unversioned object.
func nullVersionOfObjectRow(sort, row []byte) (replica.TableID, []byte) {
	if pickVersioning(row) == bucket.Unversioned {
		return 0, nil
	}
	return replica.Version, NullSortKey(Key(sort))
}

// isUnversionedWrite reports whether an encoded object row holds an object or a tombstone that would become the null
// version. A row without a state holds only a ballot.
func isUnversionedWrite(row []byte) bool {
	return pickState(row) != 0 && pickVersioning(row) == bucket.Unversioned
}

// firstKeyWithNullVersionFrom returns the lowest object key whose NullSortKey is at least bound.
func firstKeyWithNullVersionFrom(bound []byte) []byte {
	n := 0 // the length of the leading part that is an escaped prefix
	for n < len(bound) && (bound[n] != 0 || bytes.HasPrefix(bound[n:], []byte{0, 0xff})) {
		n++
	}
	key := []byte(UnescapePrefix(bound[:n]))
	if bytes.Compare(NullSortKey(Key(key)), bound) < 0 {
		return append(key, 0)
	}
	return key
}

// retireVersion handles the replacement of loser by winner in an object row. It keeps loser as a noncurrent
// version if versioning requires that, and otherwise discards its content.
func (t *Tables) retireVersion(tx *replica.Tx, key []byte, loser, winner Version) error {
	if loser.ID == winner.ID || loser.State == 0 {
		return nil
	}
	if loser.Versioning == bucket.Unversioned {
		if winner.Versioning == bucket.Unversioned {
			return t.discardContent(tx, key, loser, winner.Head().Stamp, false)
		}
		null := loser.AsNullVersion()
		return t.Versions.Merge(tx, null.SortKey(Key(key)), ObjectRow{Winner: null})
	}

	row, ok, err := t.Versions.Get(&tx.Reader, loser.SortKey(Key(key)))
	if tx.IsBeyondRepair(err) { // the content stays until that row is discarded
		return nil
	}
	if err != nil {
		return err
	}
	remainsAsVersion := ok && row.Winner.ID == loser.ID && row.Winner.State != StateRemoved
	if remainsAsVersion {
		return nil
	}

	// If there is no version row, it may still arrive and reference the content.
	return t.discardContent(tx, key, loser, winner.Head().Stamp, !ok)
}

// retireIncomingVersion is like retireVersion for a loser that has just arrived. All replicas had an object that is
// older than the GC watermark, so this one has already made it the null version, if it was ever to become that.
// Doing so again for a rolled-back replica would undo the deletion of the object or of its null version.
func (t *Tables) retireIncomingVersion(tx *replica.Tx, key []byte, loser, winner Version) error {
	if loser.State == 0 || loser.Versioning != bucket.Unversioned || winner.Versioning == bucket.Unversioned {
		return t.retireVersion(tx, key, loser, winner)
	}
	tooOld, err := tx.MayBeDeleted(loser.Head().Stamp)
	if err != nil {
		return err
	}
	if tooOld {
		loser = loser.AsNullVersion() // its content is kept only if the row of the null version has it
	}
	return t.retireVersion(tx, key, loser, winner)
}

// onVersionMerge runs in the transaction in which a replica merges the incoming version row in with its
// stored row old, which may be nil, into joined. It discards the content of a deleted version or an
// overwritten null version, maintains the repair flags, and records the change in the feed. A crash cannot
// separate these from the merge.
func (t *Tables) onVersionMerge(tx *replica.Tx, at replica.Address, old *ObjectRow, in, joined ObjectRow) error {
	// Rows arrive in any order, so either state may have lost. An incoming loser has brought its content
	// along.
	losers := []Version{in.Winner}
	if old != nil {
		losers = append(losers, old.Winner)
	}
	for _, loser := range losers {
		if joined.Winner.State == StateMoved && loser.Exists() && !loser.Multipart {
			// Keep the content for the row under the new ID, but mark it as possible garbage: that row is
			// lost if only one replica had it.
			err := t.MarkUnreferenced(tx, []byte(ObjectKeyOf(at.Sort)), block.Owner(loser.ID),
				joined.Winner.Head().Stamp)
			if err != nil {
				return err
			}
		}

		// The record of a move has no content to discard. A version that has won, or was only amended or
		// moved, still needs its own.
		keepsContent := loser.ID == joined.Winner.ID && joined.Winner.State != StateRemoved
		if loser.State == StateMoved || keepsContent {
			continue
		}

		// A write that raced with a versioning change may have left a null version that shares content with
		// its real version.
		unreferenced := loser.Versioning == bucket.Suspended
		if err := t.discardUnlessCurrent(tx, []byte(ObjectKeyOf(at.Sort)), loser, joined.Winner.Head().Stamp,
			unreferenced); err != nil {
			return err
		}
	}

	// The flag follows Pending, so that the job finishes the change if its coordinator has crashed.
	wasPending := old != nil && old.Winner.Pending
	if wasPending || joined.Winner.Pending {
		t.Versions.SetFlag(tx, at.Sort, joined.Winner.Pending)
	}

	// A version row that arrives alone may disagree with the object row. Only the coordinator of a new,
	// unconditional write is certain to send both together.
	if tx.Origin() != replica.Coordinator || in.Winner.Amended != (replica.Head{}) || in.Winner.Head().IsConditional() {
		t.flagObjectRowIfStale(tx, []byte(ObjectKeyOf(at.Sort)))
	}

	// Two kinds of write repeat a state that the replica already has, and must not appear in the feed.
	if in.Applied != 0 && old != nil && t.compareStates(old.Winner, in.Winner) >= 0 {
		return nil // clearing Pending is not a client-visible change
	}
	if tx.Origin() == replica.Learned && in.Decided != (replica.Ballot{}) && in.Winner.Amended == (replica.Head{}) &&
		old != nil {
		return nil // a Paxos round of this row has stored its ballot without amending the version
	}
	return t.recordChange(tx, at, []byte(ObjectKeyOf(at.Sort)), old, in.Winner)
}

// onVersionCollect discards the content of a version row that is removed because other replicas have already
// collected it.
func (t *Tables) onVersionCollect(tx *replica.Tx, at replica.Address, old ObjectRow) error {
	if !old.Winner.Exists() {
		return nil
	}
	return t.discardUnlessCurrent(tx, []byte(ObjectKeyOf(at.Sort)), old.Winner, tx.Now(), true)
}

// discardUnlessCurrent discards the content of a deleted version, unless the local object row still holds
// that version.
func (t *Tables) discardUnlessCurrent(tx *replica.Tx, key []byte, v Version, at hlc.Stamp, unreferenced bool) error {
	object, _, err := t.Objects.Get(&tx.Reader, key)
	if err != nil {
		return err
	}
	if object.Winner.ID == v.ID && object.Winner.Exists() {
		return nil
	}
	return t.discardContent(tx, key, v, at, unreferenced)
}

// WithHead returns v as a new write with head h, clearing the fields left by earlier amendments.
func (v Version) WithHead(h replica.Head) Version {
	v.Stamp = h.Stamp
	v.Chain = h.Chain
	v.Amended = replica.Head{}
	v.SourceAmended = 0
	v.LockChanged = false
	v.Bypass = false
	v.Pending = false
	v.SourceHasBallot = false
	return v
}

// IsRetryOf reports whether current was written by an earlier attempt of the request that is writing v.
func (v Version) IsRetryOf(current Version) bool {
	if v.ID == current.ID {
		return true
	}
	isSameRequest := len(v.RequestID) > 0 && string(v.RequestID) == string(current.RequestID)
	return isSameRequest && v.State == current.State && v.ETag.String() == current.ETag.String()
}

// IsDuplicateOf reports whether two versions have the same content, metadata and tags.
func (v Version) IsDuplicateOf(other Version) bool {
	return v.Size == other.Size && v.ETag.String() == other.ETag.String() &&
		slices.Equal(v.Checksums, other.Checksums) && slices.Equal(v.Headers, other.Headers)
}

// VersionOrderOf returns the position in the sort key of a version row. The sort key of a null version has none, so ok
// is false and order is the highest position that it could have.
func VersionOrderOf(sort []byte) (order VersionOrder, ok bool) {
	suffix := SortKeySuffix(sort)
	ok = len(suffix) == 1+len(order)
	if ok {
		order = VersionOrder(suffix[1:])
	}
	for i := range order {
		order[i] ^= 0xff
	}
	return order, ok
}

// VersionIDOf is the inverse of VersionSortKey.
func VersionIDOf(sort []byte) string {
	order, ok := VersionOrderOf(sort)
	if !ok {
		return NullVersion
	}
	return base64.RawURLEncoding.EncodeToString(order.Bytes())
}

// VersionRef identifies one state of a version.
type VersionRef struct {
	Name string       // the client-visible version ID; empty in an unversioned bucket
	Head replica.Head // the head of its row
}

// IsListedAfter reports whether the version's age places it after a sort key of its object key.
func (v Version) IsListedAfter(sort []byte) bool {
	return bytes.Compare(v.OrderKey().SortKey(ObjectKeyOf(sort)), sort) > 0
}
