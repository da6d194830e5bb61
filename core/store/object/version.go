package object

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// NullVersion is the version ID of a version written before versioning was enabled or while it was suspended.
// A key has at most one null version.
const NullVersion = "null"

// ErrBadVersion means that a version ID is malformed.
var ErrBadVersion = errors.New("invalid version id")

// retryOnVersioningChange calls write with the bucket's expected versioning state, and again if replicas
// report a different state. Some replicas may have stored a plain write that others rejected, so the outcome
// of a failed retry is unknown. The rejection of a conditional write is final.
func retryOnVersioningChange(versioning bucket.Versioning, conditional bool,
	write func(bucket.Versioning) error) error {
	const triesMax = 4 // exceeded only while the versioning state keeps changing
	for try := 1; ; try++ {
		err := write(versioning)
		actual, ok := bucket.RequiredVersioning(err)
		if try > 1 && !conditional {
			err = quorum.WrapPartialFailure("object", err)
		}
		if !ok || try == triesMax {
			return err
		}
		versioning = actual
	}
}

// versionOrder is the sort position of a version among those of its key, and the source of its version ID. It
// orders like replica.Head: by the root ballot, then by the ballot of the conditional write, if any. Each
// ballot contributes its timestamp and the first half of its ID.
type versionOrder [2 * ballotOrderLen]byte

// ballotOrderLen is the length of one ballot in a versionOrder. For an unconditional write, the remaining
// bytes are zero.
const ballotOrderLen = 16

func (v version) orderKey() (p versionOrder) {
	root, own := replica.Ballot{Stamp: v.Stamp, ID: v.ID}, replica.Ballot{}
	if v.Chain != (replica.Chain{}) {
		root, own = v.Chain.Root, root
	}
	for i, b := range []replica.Ballot{root, own} {
		binary.BigEndian.PutUint64(p[ballotOrderLen*i:], uint64(b.Stamp))
		copy(p[ballotOrderLen*i+8:ballotOrderLen*(i+1)], b.ID[:])
	}
	return p
}

// s3VersionID returns the client-visible version ID, or "" for an unversioned object.
func (v version) s3VersionID() string {
	switch v.Versioning {
	case bucket.Unversioned:
		return ""
	case bucket.Suspended:
		return NullVersion
	}
	p := v.orderKey()
	text := p[:]
	if v.Chain == (replica.Chain{}) {
		text = p[:ballotOrderLen]
	}
	return base64.RawURLEncoding.EncodeToString(text)
}

// isConditionalVersionID reports whether a version ID belongs to a conditionally written version.
func isConditionalVersionID(name string) bool {
	return len(name) == base64.RawURLEncoding.EncodedLen(len(versionOrder{}))
}

// Sort keys of version rows:
//
//	escaped key | 0                  the most recently written null version
//	escaped key | 1 | ^order         any other version, newest first
const (
	sortNull  = 0
	sortOrder = 1
)

// versionSortKey returns the sort key of the version row for a client-visible version ID.
//
// Errors: ErrBadVersion.
func versionSortKey(k Key, name string) ([]byte, error) {
	if name == NullVersion {
		return nullSortKey(k), nil
	}
	raw, err := base64.RawURLEncoding.DecodeString(name)
	if err != nil || len(raw) != ballotOrderLen && len(raw) != 2*ballotOrderLen {
		return nil, fmt.Errorf("%w %.80q", ErrBadVersion, name)
	}
	var p versionOrder
	copy(p[:], raw)
	return p.sortKey(k), nil
}

// nullSortKey returns the sort key of a key's null version, which precedes those of its other versions.
func nullSortKey(k Key) []byte { return append(escapeKey(k), sortNull) }

func (p versionOrder) sortKey(k Key) []byte {
	for i := range p {
		p[i] ^= 0xff
	}
	return append(append(escapeKey(k), sortOrder), p[:]...)
}

// sortKey returns the sort key of the version's row.
func (v version) sortKey(k Key) []byte {
	if v.Versioning == bucket.Versioned {
		return v.orderKey().sortKey(k)
	}
	return nullSortKey(k)
}

// buildRows returns the rows that write v as the new state of a key: the version row, unless the write is
// unversioned, followed by the object row.
func (s *Store) buildRows(k Key, v version) (rows []replica.Row, err error) {
	object := objectRow{Winner: v}
	if v.Versioning != bucket.Unversioned {
		row, err := s.rows.versions.EncodeRow(v.sortKey(k), object)
		if err != nil {
			return nil, err
		}
		if rows = append(rows, row); v.head().IsConditional() {
			object.Lasted = v.head().Position()
		}
	}
	row, err := s.rows.objects.EncodeRow([]byte(k), object)
	return append(rows, row), err
}

// attemptStamps records the timestamps of the earlier attempts of a write. Each retry with a later timestamp
// gives the version a new ID, so the earlier IDs must be marked as moved.
type attemptStamps struct{ stamps []hlc.Stamp }

// buildAttemptRows returns the rows for an attempt that has just been given a timestamp. They include a
// stateMoved record under the version ID of each earlier attempt.
func (r *attemptStamps) buildAttemptRows(s *Store, k Key, v version) (rows []replica.Row, err error) {
	if v.Versioning == bucket.Versioned {
		earlier := r.stamps
		r.stamps = append(r.stamps, v.Stamp)
		for _, stamp := range earlier {
			old := version{ID: v.ID, Stamp: stamp, State: stateMoved, Versioning: v.Versioning, Amended: v.head()}
			row, err := s.rows.versions.EncodeRow(old.sortKey(k), objectRow{Winner: old})
			if err != nil {
				return nil, err
			}
			rows = append(rows, row)
		}
	}
	state, err := s.buildRows(k, v)
	return append(rows, state...), err
}

// registerVersions registers the version table. It uses the same row type as the object table, but replicas
// do not vote on timestamps: a version is written once and changed only by conditional writes.
func (r *Tables) registerVersions(to *replica.Registry) {
	r.versions = replica.Register(to, replica.TableDef[objectRow]{ID: replica.Version, Name: "version",
		Kind: kindVersion, Version: 1, PKLen: pkLen, Join: objectRow.joinVersion, Index: indexVersion,
		VoteHooks: replica.VoteHooks[objectRow]{
			Last:    func(o objectRow) replica.Head { return o.Winner.head() },
			Decided: func(o objectRow) replica.Ballot { return o.Decided },
			Decide:  objectRow.withDecided,
		},
		ListHooks: replica.ListHooks[objectRow]{
			Live:    func(o objectRow) bool { return o.Winner.isListable() },
			Project: objectRow.projectForListing, Summary: projectEncodedVersion, Foldable: escapedKeyLen,
			Unfinished: func(row []byte) bool { // the fields are version.State and version.Pending
				return versionState(replica.PickUint(row, 1, 3)) == stateRemoved && replica.PickAt(row, 1, 25) != nil
			},
		},
		PartHooks: replica.PartHooks[objectRow]{
			Parts: func(reader *replica.Reader, at replica.Address, o objectRow, f func(replica.Row)) (bool, error) {
				return r.forEachContentRow(reader, []byte(objectKeyOf(at.Sort)), o.Winner, f)
			},
		},
		GCHooks: replica.GCHooks[objectRow]{
			Newest: objectRow.newestStamp, Oldest: objectRow.oldestStamp, Tombstone: objectRow.isTombstone,
			OnCollect: r.onVersionCollect,
		},
		TxHooks: replica.TxHooks[objectRow]{
			Validate: r.admitVersion, OnMerge: r.onVersionMerge,
			OnRepair: func(tx *replica.Tx, at replica.Address, is *objectRow) error {
				r.versions.SetFlag(tx, at.Sort, is != nil && is.Winner.Pending)
				return r.markKeyContentAsGarbage(tx, []byte(objectKeyOf(at.Sort)))
			},
			OnLoss: func(tx *replica.Tx, at replica.Address) error {
				r.versions.SetFlag(tx, at.Sort, false)
				return r.onRowLoss(tx, objectKeyOf(at.Sort))
			},
			// The row holds the version's lock, and a lock that cannot be read counts as a lock.
			Replaceable: func(reader *replica.Reader, at replica.Address) bool {
				return !r.writeLocks.MayHaveObjectLock(reader, bucketOf(at.PK))
			},
			Verify: func(reader *replica.Reader, at replica.Address, o objectRow) error {
				return r.verifyObject(reader, []byte(objectKeyOf(at.Sort)), o)
			},
		},
		SpaceHooks: replica.SpaceHooks[objectRow]{Usage: usageOfVersion},
	})
}

// projectEncodedVersion is like projectEncodedObject for version rows, for which delete markers also count as live.
func projectEncodedVersion(dst, row []byte) (projected []byte, live bool, err error) {
	dst, live, err = projectEncodedObject(dst, row)
	return dst, live || versionState(replica.PickUint(row, 1, 3)) == stateMarker, err
}

// admitObject refuses a coordinator's write to a closed bucket, or a write that assumed the wrong versioning
// state.
func (r *Tables) admitObject(tx *replica.Tx, at replica.Address, _ *objectRow, in objectRow) error {
	if v := in.Winner; tx.Origin() != replica.Coordinator || v.Amended != (replica.Head{}) {
		return r.writeLocks.CheckWritable(&tx.Reader, bucketOf(at.PK))
	}
	return r.writeLocks.CheckObjectWritable(tx, bucketOf(at.PK), in.Winner.Versioning)
}

// refusedVersionChange is the code with which a replica refuses to delete or amend a version.
const refusedVersionChange = "version-change"

// admitVersion validates a coordinator's write of a version row against the version's object lock and the
// bucket's write lock.
func (r *Tables) admitVersion(tx *replica.Tx, at replica.Address, old *objectRow, in objectRow) error {
	if old != nil && old.Winner.head().Compare(in.Winner.head()) < 0 {
		if err := r.checkLockAllowsChange(Key(objectKeyOf(at.Sort)), old.Winner, in.Winner); err != nil {
			return &replica.Refusal{Code: refusedVersionChange, Msg: err.Error()}
		}
	}
	if in.isTombstone() && in.Applied != 0 { // clearing a pending deletion is allowed even after the bucket is deleted
		return nil
	}
	return r.writeLocks.CheckWritable(&tx.Reader, bucketOf(at.PK))
}

// asNullVersion converts an unversioned object into the null version, for when a versioned write overwrites
// it. A deleted object becomes a tombstone, so that replicas that missed the deletion cannot resurrect it.
func (v version) asNullVersion() version {
	if !v.exists() {
		v.State = stateRemoved
	}
	v.Versioning = bucket.Suspended
	return v
}

// retireVersion handles the replacement of loser by winner in an object row. It keeps loser as a noncurrent
// version if versioning requires that, and otherwise discards its content.
func (r *Tables) retireVersion(tx *replica.Tx, key []byte, loser, winner version) error {
	if loser.ID == winner.ID || loser.State == 0 {
		return nil
	}
	if loser.Versioning == bucket.Unversioned {
		// A bootstrapping replica receives the null version, if it still exists, as a separate row.
		if winner.Versioning == bucket.Unversioned || tx.Origin() == replica.Bootstrap {
			return r.discardContent(tx, key, loser, winner.head().Stamp, false)
		}
		null := loser.asNullVersion()
		return r.versions.Merge(tx, null.sortKey(Key(key)), objectRow{Winner: null})
	}
	row, ok, err := r.versions.Get(&tx.Reader, loser.sortKey(Key(key)))
	if tx.IsBeyondRepair(err) { // the content stays until that row is discarded
		return nil
	}
	if err != nil || ok && row.Winner.ID == loser.ID && row.Winner.State != stateRemoved {
		return err
	}
	// If there is no version row, it may still arrive and reference the content.
	return r.discardContent(tx, key, loser, winner.head().Stamp, !ok)
}

// retireIncomingVersion is like retireVersion for a loser that has just arrived. All replicas had an object that is
// older than the GC watermark, so this one has already made it the null version, if it was ever to become that.
// Doing so again for a rolled-back replica would undo the deletion of the object or of its null version.
func (r *Tables) retireIncomingVersion(tx *replica.Tx, key []byte, loser, winner version) error {
	if loser.State == 0 || loser.Versioning != bucket.Unversioned || winner.Versioning == bucket.Unversioned {
		return r.retireVersion(tx, key, loser, winner)
	}
	gc, err := tx.GCState()
	if err != nil {
		return err
	}
	if loser.head().Stamp <= gc.Watermark {
		loser = loser.asNullVersion() // its content is kept only if the row of the null version has it
	}
	return r.retireVersion(tx, key, loser, winner)
}

// onVersionMerge is the merge hook of the version table. It discards the content of a deleted version or an
// overwritten null version, maintains the repair flags, and records the change in the feed.
func (r *Tables) onVersionMerge(tx *replica.Tx, at replica.Address, old *objectRow, in, joined objectRow) error {
	losers := []version{in.Winner}
	if old != nil {
		losers = append(losers, old.Winner)
	}
	for _, loser := range losers {
		if joined.Winner.State == stateMoved && loser.exists() && !loser.Multipart {
			// Keep the content for the row under the new ID, but mark it as possible garbage: that row is
			// lost if only one replica had it.
			err := r.markUnreferenced(tx, []byte(objectKeyOf(at.Sort)), block.Owner(loser.ID),
				joined.Winner.head().Stamp)
			if err != nil {
				return err
			}
		}
		if loser.State == stateMoved || loser.ID == joined.Winner.ID && joined.Winner.State != stateRemoved {
			continue
		}
		// A write that raced with a versioning change may have left a null version that shares content with
		// its real version.
		unreferenced := loser.Versioning == bucket.Suspended
		if err := r.discardUnlessCurrent(tx, []byte(objectKeyOf(at.Sort)), loser, joined.Winner.head().Stamp,
			unreferenced); err != nil {
			return err
		}
	}
	if old != nil && old.Winner.Pending || joined.Winner.Pending {
		r.versions.SetFlag(tx, at.Sort, joined.Winner.Pending)
	}
	if tx.Origin() != replica.Coordinator || in.Winner.Amended != (replica.Head{}) {
		r.flagObjectRowIfStale(tx, []byte(objectKeyOf(at.Sort)))
	}
	if in.Applied != 0 && old != nil && old.Winner.head().Compare(in.Winner.head()) >= 0 {
		return nil // clearing Pending is not a client-visible change
	}
	return r.recordChange(tx, at, []byte(objectKeyOf(at.Sort)), old, in.Winner)
}

// onVersionCollect discards the content of a version row that is removed because other replicas have already
// collected it.
func (r *Tables) onVersionCollect(tx *replica.Tx, at replica.Address, old objectRow) error {
	if !old.Winner.exists() {
		return nil
	}
	return r.discardUnlessCurrent(tx, []byte(objectKeyOf(at.Sort)), old.Winner, tx.Now(), true)
}

// discardUnlessCurrent discards the content of a deleted version, unless the local object row still holds
// that version.
func (r *Tables) discardUnlessCurrent(tx *replica.Tx, key []byte, v version, at hlc.Stamp, unreferenced bool) error {
	object, _, err := r.objects.Get(&tx.Reader, key)
	if err != nil || object.Winner.ID == v.ID && object.Winner.exists() {
		return err
	}
	return r.discardContent(tx, key, v, at, unreferenced)
}
