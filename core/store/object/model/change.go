package model

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math/bits"

	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/store/bucket"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
)

// ChangeKind identifies the operation that an entry of a bucket's change feed reports.
type ChangeKind uint8

// Kinds of changes to objects and versions.
const (
	Created          ChangeKind = 1
	CreatedMultipart ChangeKind = 2 // a multipart upload was completed
	Deleted          ChangeKind = 3 // an object was deleted from an unversioned bucket
	MarkerCreated    ChangeKind = 4 // a deletion in a versioned bucket created a delete marker
	VersionDeleted   ChangeKind = 5 // a version was permanently deleted
	MetadataChanged  ChangeKind = 6 // the tags, the ACL, the storage class or the object lock changed
)

// Kinds of synthetic changes with which a consumer backfills a bucket's existing objects.
const (
	BackfillKey    ChangeKind = 7 // the key existed when the backfill reached it
	BackfillCursor ChangeKind = 8 // keys after this one remain to be backfilled; see ContinueBackfill
)

// Known implements codec.Enum.
func (k ChangeKind) Known() bool { return k <= BackfillCursor }

// Cause identifies the request that produced a state of an object, where the state itself does not reveal it. Event
// notifications are named after it.
type Cause uint8

// Causes of changes. The zero value stands for all other requests.
const (
	CauseForm       Cause = 1 // PostObject
	CauseCopy       Cause = 2 // CopyObject
	CauseExpiration Cause = 3 // a lifecycle expiration
	CauseTagging    Cause = 4 // PutObjectTagging with at least one tag
	CauseUntagging  Cause = 5 // the removal of all tags
	CauseACL        Cause = 6 // PutObjectAcl
	CauseTransition Cause = 7 // a lifecycle transition
	CausePartCopy   Cause = 8 // the completion of an upload with a part from UploadPartCopy
)

// Known implements codec.Enum.
func (c Cause) Known() bool { return c <= CausePartCopy }

// ChangeRow is a stored entry of one consumer's change feed. Its sort key is
//
//	FeedPrefix (1) | timestamp (8) | id (16)
//
// Each replica writes the row while merging the client's write, so the feed costs no extra message. The row
// is then replicated like any other, and is collected once it is acknowledged or its consumer is removed.
type ChangeRow struct {
	Key     []byte     `cbor:"1,keyasint,omitempty"`
	Kind    ChangeKind `cbor:"2,keyasint,omitempty"`
	Version string     `cbor:"3,keyasint,omitempty"`
	Size    int64      `cbor:"4,keyasint,omitempty"`
	ETag    ETag       `cbor:"5,keyasint,omitempty"`
	Stamp   hlc.Stamp  `cbor:"6,keyasint,omitempty"`
	// Acked is when the consumer acknowledged the change, or 0 if it has not.
	Acked hlc.Stamp `cbor:"7,keyasint,omitempty"`
	// Sequence orders the changes to one key, and Provisional is set if the version ID may still change; see
	// Change.
	Sequence    []byte `cbor:"8,keyasint,omitempty"`
	Provisional bool   `cbor:"9,keyasint,omitempty"`
	// Published is when the consumer began to publish a provisional version ID, or 0 if it has not.
	Published hlc.Stamp `cbor:"10,keyasint,omitempty"`
	// Retracted is the timestamp of the retry that gave the version a new ID, or 0 if there was no retry.
	Retracted hlc.Stamp `cbor:"11,keyasint,omitempty"`
	Cause     Cause     `cbor:"12,keyasint,omitempty"`
	// Modified is the explicit date of a deleted version in Unix seconds, or 0. It is set only for bucket replication,
	// together with Size and ETag. The destination knows an imported version by these, and not by its ID.
	Modified int64 `cbor:"13,keyasint,omitempty"`
	// FormerTags is Version.FormerTags. It is set only for bucket replication.
	FormerTags uint32 `cbor:"14,keyasint,omitempty"`
}

var kindChange = codec.Register(0x35, 1, "change row")

// Join implements crdt.Lattice. Two rows for the same change have equal descriptions, unless one of them
// carries only delivery timestamps, or was written before the feature level allowed Modified.
func (c ChangeRow) Join(o ChangeRow) ChangeRow {
	j := c
	if cmp.Or(cmp.Compare(c.Kind, o.Kind), bytes.Compare(c.Key, o.Key),
		bytes.Compare(c.Sequence, o.Sequence), cmp.Compare(c.Cause, o.Cause), cmp.Compare(c.Modified, o.Modified)) < 0 {
		j = o
	}
	j.Acked, j.Published = max(c.Acked, o.Acked), max(c.Published, o.Published)
	j.Retracted, j.FormerTags = max(c.Retracted, o.Retracted), max(c.FormerTags, o.FormerTags)
	return j
}

// needsCorrection reports whether the consumer may have published a version id that is no longer valid.
func (c ChangeRow) needsCorrection() bool {
	return len(c.Sequence) > 0 && c.Published != 0 && c.Retracted != 0
}

// usageOfChange returns a count of 1 for an encoded change row that its consumer has not yet acknowledged,
// and otherwise 0. The sum of these counts is the consumer's backlog.
func usageOfChange(_, row []byte) (u merkle.Usage) {
	if replica.PickUint(row, fieldChangeAcked) == 0 {
		u.Count = 1
	}
	return u
}

func (t *Tables) registerChanges(to *replica.Registry) {
	t.Changes = replica.Register(to, replica.TableDef[ChangeRow]{
		ID:        replica.Change,
		Name:      "change",
		Kind:      kindChange,
		PKLen:     pkLen,
		Join:      ChangeRow.Join,
		ListHooks: replica.ListHooks[ChangeRow]{Live: func(c ChangeRow) bool { return c.Acked == 0 }},
		GCHooks: replica.GCHooks[ChangeRow]{
			Newest: func(c ChangeRow) hlc.Stamp { return max(c.Stamp, c.Acked, c.Published) },
			// Every change row is collectable unless Retain keeps it.
			Tombstone: func(ChangeRow) bool { return true },
			Retain: func(reader *replica.Reader, at replica.Address, c ChangeRow) (bool, error) {
				all, err := t.writeLocks.Consumers(reader, BucketOf(at.PK))
				return c.Acked == 0 && all&consumerOfSortKey(at.Sort) != 0, err
			},
		},
		TxHooks:    replica.TxHooks[ChangeRow]{OnMerge: t.onChangeMerged},
		SpaceHooks: replica.SpaceHooks[ChangeRow]{Usage: usageOfChange},
	})
}

// recordChange appends the new state of an object or version to the change feed of each of the bucket's
// consumers. old is the local row before the merge, or nil if there was none.
func (t *Tables) recordChange(tx *replica.Tx, at replica.Address, key []byte, old *ObjectRow, now Version) error {
	if now.State == 0 {
		return nil // the row carries only the ballot of a Paxos round that decided to write nothing
	}
	if now.replacesLastVersion() {
		return nil // the deletion of that version is the change
	}

	isNew, err := isNewChange(tx, at.Sort, key, now.Head())
	if err != nil {
		return err
	}
	if !isNew {
		return nil
	}
	return t.appendChange(tx, at, key, old, now, allConsumers)
}

const allConsumers = ^bucket.ChangeConsumers(0)

// recordRepeatedCompletion is the merge hook of the upload table. A repeated CompleteUpload acknowledges the first
// attempt after writing it back, and that attempt's change may be on a single replica.
func (t *Tables) recordRepeatedCompletion(tx *replica.Tx, at replica.Address, _ *UploadRow, in, _ UploadRow) error {
	if tx.Origin() != replica.WriteBack || in.Completion == nil {
		return nil
	}
	return t.recordAgain(tx, at, []byte(ObjectKeyOf(at.Sort)), *in.Completion, allConsumers)
}

// recordRepairedWrite records a plain write for bucket replication if repair has made it the state of an object row.
// The write may be unacknowledged, and outlive the only replica that has its change. Notifications are left out,
// because the write may predate their configuration.
func (t *Tables) recordRepairedWrite(tx *replica.Tx, at replica.Address, v Version) error {
	// A null version may be an unversioned object that was converted, whose change has another description.
	if v.Head().IsConditional() || v.Versioning == bucket.Suspended {
		return nil
	}
	// A deletion may predate the replication too, and must not then destroy an object that the destination had before.
	if !v.IsListable() {
		return nil
	}
	if o := tx.Origin(); o != replica.WriteBack && o != replica.ReadRepair && o != replica.AntiEntropy {
		return nil
	}
	if _, err := t.writeLocks.Consumers(&tx.Reader, BucketOf(at.PK)); err != nil {
		return nil // a corrupt row must not fail the repair of another row
	}
	return t.recordAgain(tx, at, at.Sort, v, bucket.Replicator)
}

// recordAgain records a change that another replica has recorded, unless that entry may have been collected. The two
// entries normally have the same sort key, so that one acknowledgement covers both.
func (t *Tables) recordAgain(tx *replica.Tx, at replica.Address, key []byte, v Version,
	selected bucket.ChangeConsumers) error {
	closed, err := tx.IsClosed(v.Head().Stamp)
	if err != nil {
		return err
	}
	if closed {
		return nil
	}
	return t.appendChange(tx, at, key, nil, v, selected)
}

// appendChange writes the entries of recordChange for those of the bucket's consumers that are selected.
func (t *Tables) appendChange(tx *replica.Tx, at replica.Address, key []byte, old *ObjectRow, now Version,
	selected bucket.ChangeConsumers) error {
	consumers, err := t.writeLocks.Consumers(&tx.Reader, BucketOf(at.PK))
	consumers &= selected
	if err != nil {
		return err
	}
	if consumers == 0 {
		return nil
	}

	head := now.Head()
	c := ChangeRow{
		Key:         key,
		Kind:        now.changeKind(),
		Cause:       now.Cause,
		Version:     now.S3VersionID(),
		Stamp:       head.Stamp,
		Sequence:    now.changeSequence(),
		Provisional: now.Versioning == bucket.Versioned && !head.IsConditional(),
	}
	switch {
	case now.State == StateMoved:
		c, head.ID = ChangeRow{Stamp: now.Stamp, Acked: head.Stamp, Retracted: head.Stamp}, now.ID
	case old != nil && old.Winner.Head().Compare(head) < 0:
		// An unconditional write may have an older timestamp than the conditional write it replaces, but must
		// follow it in the feed.
		c.Stamp = max(c.Stamp, old.Winner.Head().Stamp+1)
	}
	if now.Exists() {
		c.Size, c.ETag = now.Size, now.ETag
	}

	for _, consumer := range consumers.Split() {
		row := c
		isDatedDeletion := c.Kind == VersionDeleted && now.Modified != 0
		if consumer == bucket.Replicator && isDatedDeletion {
			row.Size = now.Size
			row.ETag = now.ETag
			row.Modified = now.Modified
		}
		if consumer == bucket.Replicator && c.Kind == MetadataChanged {
			row.FormerTags = now.FormerTags
		}
		if err := t.Changes.Merge(tx, ChangeSortKey(consumer, c.Stamp, head.ID), row); err != nil {
			return err
		}
	}
	return nil
}

// isNewChange reports whether this replica must record the write with the given head. Otherwise another replica has
// recorded it, and repair delivers that entry if it is still needed.
func isNewChange(tx *replica.Tx, versionSort, key []byte, head replica.Head) (bool, error) {
	// Coordinators also send old states: a write can be delayed, and a Paxos round repeats the state to store its
	// ballot or to update a replica that lacks the row. Such a change may have been delivered and collected. A new
	// entry would then be too old for the other replicas to accept, and would stay here forever.
	if o := tx.Origin(); o == replica.Coordinator || o == replica.Learned {
		closed, err := tx.IsClosed(head.Stamp)
		if err != nil {
			return false, err
		}
		if !closed {
			return true, nil
		}
	}

	// A reader or a recovery can find a conditional write decided before any replica has learned of the decision. Its
	// acceptors therefore record it, however late and by whichever path the row arrives.
	return hasAccepted(tx, versionSort, key, head)
}

// hasAccepted reports whether this replica holds head as the accepted proposal of a conditional write, either
// for the version row at versionSort or for the object row of key.
func hasAccepted(tx *replica.Tx, versionSort, key []byte, head replica.Head) (bool, error) {
	if !head.IsConditional() {
		return false, nil
	}
	a, _, err := tx.Acceptor(replica.Object, key)
	if err == nil && (a.Accepted == nil || a.Accepted.Head != head) {
		a, _, err = tx.Acceptor(replica.Version, versionSort)
	}
	return err == nil && a.Accepted != nil && a.Accepted.Head == head, err
}

// changeSequence returns the Change.Sequence of the change that produced this state. It depends only on the
// state, not on when or in which order a replica receives it.
//
// Writes to a key are ordered by their heads, since that order selects the winner. The deletion or amendment
// of a version with an ID competes with no write. It is ordered by its own timestamp, but always after the
// version's creation and earlier amendments.
func (v Version) changeSequence() []byte {
	h := v.Head()
	if h.IsConditional() && v.Versioning == bucket.Versioned && v.Amended != (replica.Head{}) {
		h.Root.Stamp = max(h.Root.Stamp+1, h.Stamp)
	}
	order := Version{ID: h.ID, Stamp: h.Stamp, Chain: h.Chain}.OrderKey()
	return order[:]
}

// onChangeMerged is the merge hook of the change table.
func (t *Tables) onChangeMerged(tx *replica.Tx, at replica.Address, old *ChangeRow, _, c ChangeRow) error {
	if old == nil && c.Acked == 0 && t.OnChange != nil {
		b := BucketOf(at.PK)
		tx.AfterCommit(func() { t.OnChange(b) })
	}
	return t.reportRetractedVersion(tx, at, old, c)
}

// reportRetractedVersion appends the deletion of a version ID to the feed if the ID was retracted after the consumer
// may have published it, so that a mirror does not keep it forever.
func (t *Tables) reportRetractedVersion(tx *replica.Tx, at replica.Address, old *ChangeRow, c ChangeRow) error {
	if !c.needsCorrection() || (old != nil && old.needsCorrection()) {
		return nil
	}

	// The retry's own row has the same ID and timestamp, so embed the original timestamp to make the sort key
	// unique.
	id := VersionID(at.Sort[len(at.Sort)-len(VersionID{}):])
	binary.BigEndian.PutUint64(id[:], uint64(c.Stamp))
	sequence := bytes.Clone(c.Sequence)
	sequence[len(sequence)-1]++ // cannot overflow: the second half is zero for an unconditional write
	return t.Changes.Merge(tx, ChangeSortKey(consumerOfSortKey(at.Sort), c.Retracted, id),
		ChangeRow{
			Key:      c.Key,
			Kind:     VersionDeleted,
			Version:  c.Version,
			Stamp:    c.Retracted,
			Sequence: sequence,
		})
}

// changeKind returns the kind of change that produced this state of an object or version.
func (v Version) changeKind() ChangeKind {
	switch {
	case v.State == StateRemoved:
		return VersionDeleted
	case v.Amended != replica.Head{}:
		return MetadataChanged
	case v.State == StateMarker && v.Versioning == bucket.Unversioned:
		return Deleted
	case v.State == StateMarker:
		return MarkerCreated
	case v.Multipart:
		return CreatedMultipart
	}
	return Created
}

// FeedPrefix returns the first byte of the sort keys in the feed of a single consumer: the number of its bit,
// counted from 1.
func FeedPrefix(c bucket.ChangeConsumers) byte { return byte(bits.Len64(uint64(c))) }

// consumerOfSortKey is the inverse of FeedPrefix.
func consumerOfSortKey(sort []byte) bucket.ChangeConsumers { return 1 << (sort[0] - 1) }

// ChangeSortKey returns the sort key of a change in the feed of a single consumer.
func ChangeSortKey(c bucket.ChangeConsumers, at hlc.Stamp, id VersionID) []byte {
	return append(binary.BigEndian.AppendUint64([]byte{FeedPrefix(c)}, uint64(at)), id[:]...)
}

// SizedKey is a key of a backfill.
type SizedKey struct {
	Key  Key
	Size int64 // of its versions in one page of a listing, in bytes
}
