package object

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"math/bits"
	"slices"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/store/bucket"
	"granary/core/store/table"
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
)

// Known implements codec.Enum.
func (c Cause) Known() bool { return c <= CauseTransition }

// Change is an entry of a bucket's change feed: one change to an object or a version.
type Change struct {
	Key      Key
	Kind     ChangeKind
	Cause    Cause
	Version  string // client-visible version ID; see Info.VersionName
	Size     int64  // in bytes; after a deletion Size is 0 and ETag is empty
	ETag     string
	At       time.Time
	Position []byte // position in the feed, 24 bytes
	// Sequence orders the changes to one key: a later change has a greater value, and duplicate reports of a
	// change have equal values. It is 32 bytes long, or nil for the kinds BackfillKey and BackfillCursor.
	Sequence []byte
	// Provisional is true if the version ID may still change because the write may be retried with a higher
	// timestamp. A consumer must call MarkPublished before publishing such an ID.
	Provisional bool

	row changeRow // the stored row, as read from the feed
}

// changeRow is a stored entry of one consumer's change feed. Its sort key is
//
//	feedPrefix (1) | timestamp (8) | id (16)
//
// Each replica writes the row while merging the client's write, so the feed costs no extra message. The row
// is then replicated like any other, and is collected once it is acknowledged or its consumer is removed.
type changeRow struct {
	Key     []byte     `cbor:"1,keyasint,omitempty"`
	Kind    ChangeKind `cbor:"2,keyasint,omitempty"`
	Version string     `cbor:"3,keyasint,omitempty"`
	Size    int64      `cbor:"4,keyasint,omitempty"`
	ETag    etag       `cbor:"5,keyasint,omitempty"`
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
}

var kindChange = codec.Register(0x35, 1, "change row")

// Join implements crdt.Lattice. Two rows for the same change have equal descriptions, unless one of them
// carries only delivery timestamps.
func (c changeRow) Join(o changeRow) changeRow {
	j := c
	if cmp.Or(cmp.Compare(c.Kind, o.Kind), bytes.Compare(c.Key, o.Key),
		bytes.Compare(c.Sequence, o.Sequence), cmp.Compare(c.Cause, o.Cause)) < 0 {
		j = o
	}
	j.Acked, j.Published = max(c.Acked, o.Acked), max(c.Published, o.Published)
	j.Retracted = max(c.Retracted, o.Retracted)
	return j
}

// needsCorrection reports whether the consumer may have published a version id that is no longer valid.
func (c changeRow) needsCorrection() bool {
	return len(c.Sequence) > 0 && c.Published != 0 && c.Retracted != 0
}

// usageOfChange returns a count of 1 for an encoded change row that its consumer has not yet acknowledged,
// and otherwise 0. The sum of these counts is the consumer's backlog.
func usageOfChange(_, row []byte) (u merkle.Usage) {
	if replica.PickUint(row, 7) == 0 {
		u.Count = 1
	}
	return u
}

func (r *Tables) registerChanges(to *replica.Registry) {
	r.changes = replica.Register(to, replica.TableDef[changeRow]{ID: replica.Change, Name: "change",
		Kind: kindChange, Version: 1, PKLen: pkLen, Join: changeRow.Join,
		ListHooks: replica.ListHooks[changeRow]{Live: func(c changeRow) bool { return c.Acked == 0 }},
		GCHooks: replica.GCHooks[changeRow]{
			Newest: func(c changeRow) hlc.Stamp { return max(c.Stamp, c.Acked, c.Published) },
			// Every change row is collectable unless Retain keeps it.
			Tombstone: func(changeRow) bool { return true },
			Retain: func(reader *replica.Reader, at replica.Address, c changeRow) (bool, error) {
				all, err := r.writeLocks.Consumers(reader, bucketOf(at.PK))
				return c.Acked == 0 && all&consumerOfSortKey(at.Sort) != 0, err
			},
		},
		TxHooks:    replica.TxHooks[changeRow]{OnMerge: r.onChangeMerged},
		SpaceHooks: replica.SpaceHooks[changeRow]{Usage: usageOfChange},
	})
}

// recordChange appends the new state of an object or version to the change feed of each of the bucket's
// consumers. old is the local row before the merge, or nil if there was none.
func (r *Tables) recordChange(tx *replica.Tx, at replica.Address, key []byte, old *objectRow, now version) error {
	if now.State == 0 {
		return nil // the row carries only the ballot of a Paxos round that decided to write nothing
	}
	head := now.head()
	if o := tx.Origin(); o != replica.Coordinator && o != replica.Learned {
		// The replica that sent the row has recorded the change, unless the row is a conditional write that a
		// reader found decided before any replica learned of the decision.
		if accepted, err := hasAccepted(tx, at.Sort, key, head); err != nil || !accepted {
			return err
		}
	}
	consumers, err := r.writeLocks.Consumers(&tx.Reader, bucketOf(at.PK))
	if err != nil || consumers == 0 {
		return err
	}
	c := changeRow{Key: key, Kind: now.changeKind(), Cause: now.Cause, Version: now.s3VersionID(), Stamp: head.Stamp,
		Sequence: now.changeSequence(), Provisional: now.Versioning == bucket.Versioned && !head.IsConditional()}
	switch {
	case now.State == stateMoved:
		c, head.ID = changeRow{Stamp: now.Stamp, Acked: head.Stamp, Retracted: head.Stamp}, now.ID
	case old != nil && old.Winner.head().Compare(head) < 0:
		// An unconditional write may have an older timestamp than the conditional write it replaces, but must
		// follow it in the feed.
		c.Stamp = max(c.Stamp, old.Winner.head().Stamp+1)
	}
	if now.exists() {
		c.Size, c.ETag = now.Size, now.ETag
	}
	for _, consumer := range consumers.Split() {
		if err := r.changes.Merge(tx, changeSortKey(consumer, c.Stamp, head.ID), c); err != nil {
			return err
		}
	}
	return nil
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
func (v version) changeSequence() []byte {
	h := v.head()
	if h.IsConditional() && v.Versioning == bucket.Versioned && v.Amended != (replica.Head{}) {
		h.Root.Stamp = max(h.Root.Stamp+1, h.Stamp)
	}
	order := version{ID: h.ID, Stamp: h.Stamp, Chain: h.Chain}.orderKey()
	return order[:]
}

// onChangeMerged is the merge hook of the change table.
func (r *Tables) onChangeMerged(tx *replica.Tx, at replica.Address, old *changeRow, _, c changeRow) error {
	if b := bucketOf(at.PK); old == nil && c.Acked == 0 && r.OnChange != nil {
		tx.AfterCommit(func() { r.OnChange(b) })
	}
	return r.reportRetractedVersion(tx, at, old, c)
}

// reportRetractedVersion appends the deletion of a version ID to the feed if the ID was retracted after the consumer
// may have published it, so that a mirror does not keep it forever.
func (r *Tables) reportRetractedVersion(tx *replica.Tx, at replica.Address, old *changeRow, c changeRow) error {
	if !c.needsCorrection() || old != nil && old.needsCorrection() {
		return nil
	}
	// The retry's own row has the same ID and timestamp, so embed the original timestamp to make the sort key
	// unique.
	id := VersionID(at.Sort[len(at.Sort)-len(VersionID{}):])
	binary.BigEndian.PutUint64(id[:], uint64(c.Stamp))
	sequence := bytes.Clone(c.Sequence)
	sequence[len(sequence)-1]++ // cannot overflow: the second half is zero for an unconditional write
	return r.changes.Merge(tx, changeSortKey(consumerOfSortKey(at.Sort), c.Retracted, id),
		changeRow{Key: c.Key, Kind: VersionDeleted, Version: c.Version, Stamp: c.Retracted,
			Sequence: sequence})
}

// changeKind returns the kind of change that produced this state of an object or version.
func (v version) changeKind() ChangeKind {
	switch {
	case v.State == stateRemoved:
		return VersionDeleted
	case v.Amended != replica.Head{}:
		return MetadataChanged
	case v.State == stateMarker && v.Versioning == bucket.Unversioned:
		return Deleted
	case v.State == stateMarker:
		return MarkerCreated
	case v.Multipart:
		return CreatedMultipart
	}
	return Created
}

// feedPrefix returns the first byte of the sort keys in the feed of a single consumer: the number of its bit,
// counted from 1.
func feedPrefix(c bucket.ChangeConsumers) byte { return byte(bits.Len64(uint64(c))) }

// consumerOfSortKey is the inverse of feedPrefix.
func consumerOfSortKey(sort []byte) bucket.ChangeConsumers { return 1 << (sort[0] - 1) }

func changeSortKey(c bucket.ChangeConsumers, at hlc.Stamp, id VersionID) []byte {
	return append(binary.BigEndian.AppendUint64([]byte{feedPrefix(c)}, uint64(at)), id[:]...)
}

// changesPageMax is the maximum number of changes in one page of the feed.
const changesPageMax = 1000

// ListChanges returns a page of the bucket's changes that consumer c has not acknowledged, oldest first. The page
// starts after from, a Change.Position, or at the start of the feed if from is nil. next is nil on the last
// page.
//
// A change may appear at a position that has already been read, if a replica was offline or a clock is
// behind. Consumers must therefore rescan from the start periodically.
//
// Errors: *quorum.Error.
// Cost: 1 round trip, or more if thousands of acknowledged changes follow from.
func (s *Store) ListChanges(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers, from []byte) (
	page []Change, next []byte, err error) {
	q := table.ListRequest{Subject: "changes", PK: pkOf(b), Prefix: []byte{feedPrefix(c)}, Max: changesPageMax}
	if from != nil {
		q.From = table.AfterKey(append(q.Prefix[:1:1], from...))
	}
	res, err := table.ListRows(ctx, s.tables, s.rows.changes, q, s.options)
	if err != nil {
		return nil, nil, err
	}
	for _, item := range res.Items {
		row := item.Value
		change := Change{Key: Key(row.Key), Kind: row.Kind, Cause: row.Cause, Version: row.Version, Size: row.Size,
			At: row.Stamp.Time(), Position: item.Sort[1:], Sequence: row.Sequence, Provisional: row.Provisional,
			row: row}
		if row.ETag != nil {
			change.ETag = row.ETag.String()
		}
		page = append(page, change)
	}
	if res.More {
		next = page[len(page)-1].Position
	}
	return page, next, nil
}

// AckChanges records that consumer c has processed up to one page of changes, which removes them from its
// feed.
//
// Errors: *quorum.Error. Cost: 1 round trip.
func (s *Store) AckChanges(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers, page []Change) error {
	return s.markChanges(ctx, b, c, page, func(_ Change, now hlc.Stamp) changeRow {
		return changeRow{Acked: now}
	})
}

// MarkPublished records that consumer c is about to publish the version IDs of up to one page of provisional
// changes. If a retry later gives such a version a new ID, the feed reports the deletion of the original ID.
// Without this mark, the retracted change simply disappears from the feed.
//
// Errors: *quorum.Error. Cost: 1 round trip, or none if no change is provisional.
func (s *Store) MarkPublished(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers, page []Change) error {
	page = slices.DeleteFunc(slices.Clone(page), func(c Change) bool { return !c.Provisional })
	return s.markChanges(ctx, b, c, page, func(c Change, now hlc.Stamp) changeRow {
		c.row.Published = now // write the whole row: it stays in the feed, and a replica may have missed it
		return c.row
	})
}

// markChanges merges the row returned by mark into the stored row of each change in page.
func (s *Store) markChanges(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers, page []Change,
	mark func(c Change, now hlc.Stamp) changeRow) error {
	if len(page) == 0 {
		return nil
	}
	now, err := s.clock.Now(ctx)
	if err != nil {
		return err
	}
	rows := make([]replica.Row, len(page))
	for i, change := range page {
		rows[i], err = s.rows.changes.EncodeRow(append([]byte{feedPrefix(c)}, change.Position...), mark(change, now))
		if err != nil {
			return err
		}
	}
	_, err = s.tables.WriteOne(rpc.WithPriority(ctx, rpc.Background), table.Write{Subject: "changes", PK: pkOf(b),
		Items: []table.WriteItem{{With: rows}}})
	return err
}

// ChangeBacklog returns the number of the bucket's changes that consumer c has not acknowledged.
//
// Errors: *quorum.Error. Cost: 1 round trip, regardless of the size of the backlog.
func (s *Store) ChangeBacklog(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers) (int64, error) {
	all, err := s.tables.Usage(ctx, pkOf(b), "changes of bucket "+b.String(),
		table.UsageSpan{Table: replica.Change, Start: []byte{feedPrefix(c)}, End: []byte{feedPrefix(c) + 1}})
	if err != nil {
		return 0, err
	}
	return all[0].Count, nil
}
