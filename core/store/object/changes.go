package object

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"slices"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
)

// ChangeKind is what happened to an object.
type ChangeKind uint8

// The kinds of changes.
const (
	Created        ChangeKind = 1
	CreatedInParts ChangeKind = 2 // by a multipart upload
	Deleted        ChangeKind = 3 // in a bucket without versions
	MarkerCreated  ChangeKind = 4 // a deletion in a bucket with versions
	VersionDeleted ChangeKind = 5 // for good
	Amended        ChangeKind = 6 // other tags, or another lock
)

// Change is one change of an object, or of a version.
type Change struct {
	Key     Key
	Kind    ChangeKind
	Version string // its name, see Info.VersionName
	Size    int64  // in bytes; 0 after a deletion, as ETag is empty then
	ETag    string
	At      time.Time
	Order   []byte // position in the feed, 24 bytes
	// Sequence orders the changes of a key: the later one has the greater value. All reports of one change
	// have the same value. It has 32 bytes, and is nil for the kinds Listed and Rest.
	Sequence []byte
	// Provisional is true if the version may still get another id, because its write may be retried with a
	// higher timestamp. A consumer that publishes the id calls MarkPublished first.
	Provisional bool

	row changeRow // as it was read
}

// changeRow is a change that a consumer takes. Its sort key is
//
//	consumer (1) | stamp (8) | id (16)
//
// Each replica writes it when it merges what a client has changed, so it costs no message. It is then copied
// as any row, and goes once it was taken, or has no consumer any more.
type changeRow struct {
	Key     []byte     `cbor:"1,keyasint,omitempty"`
	Kind    ChangeKind `cbor:"2,keyasint,omitempty"`
	Version string     `cbor:"3,keyasint,omitempty"`
	Size    int64      `cbor:"4,keyasint,omitempty"`
	ETag    etag       `cbor:"5,keyasint,omitempty"`
	Stamp   hlc.Stamp  `cbor:"6,keyasint,omitempty"`
	// Taken is when the consumer was done with it; 0: it is not.
	Taken hlc.Stamp `cbor:"7,keyasint,omitempty"`
	// Sequence and Provisional are as in Change.
	Sequence    []byte `cbor:"8,keyasint,omitempty"`
	Provisional bool   `cbor:"9,keyasint,omitempty"`
	// Published is when the consumer began to publish a provisional version id; 0: it has not.
	Published hlc.Stamp `cbor:"10,keyasint,omitempty"`
	// Retracted is the timestamp of the retry that gave the version another id; 0: there was none.
	Retracted hlc.Stamp `cbor:"11,keyasint,omitempty"`
}

var kindChange = codec.Register(0x35, 1, "change row")

// Join implements crdt.Lattice. Two rows of one change describe it in the same way, unless one of them has
// nothing but the timestamps of its delivery.
func (c changeRow) Join(o changeRow) changeRow {
	j := c
	if cmp.Or(cmp.Compare(c.Kind, o.Kind), bytes.Compare(c.Key, o.Key),
		bytes.Compare(c.Sequence, o.Sequence)) < 0 {
		j = o
	}
	j.Taken, j.Published = max(c.Taken, o.Taken), max(c.Published, o.Published)
	j.Retracted = max(c.Retracted, o.Retracted)
	return j
}

// needsCorrection reports whether the consumer may have published a version id that is no longer valid.
func (c changeRow) needsCorrection() bool {
	return len(c.Sequence) > 0 && c.Published != 0 && c.Retracted != 0
}

// usageOfChange counts the encoded rows that wait for their consumer.
func usageOfChange(_, row []byte) (u merkle.Usage) {
	if replica.PickUint(row, 7) == 0 {
		u.Count = 1
	}
	return u
}

func (r *Rows) registerChanges(to *replica.Registry) {
	r.changes = replica.Register(to, replica.Def[changeRow]{ID: replica.Change, Name: "change",
		Kind: kindChange, Version: 1, PKLen: pkLen, Join: changeRow.Join,
		ListHooks: replica.ListHooks[changeRow]{Live: func(c changeRow) bool { return c.Taken == 0 }},
		GCHooks: replica.GCHooks[changeRow]{
			Newest: func(c changeRow) hlc.Stamp { return max(c.Stamp, c.Taken, c.Published) },
			// Each may go, but for those that Retain keeps.
			Tombstone: func(changeRow) bool { return true },
			Retain: func(reader *replica.Reader, at replica.Address, c changeRow) (bool, error) {
				all, err := r.writeLocks.Consumers(reader, bucketOf(at.PK))
				return c.Taken == 0 && all&bucket.Consumer(at.Sort[0]) != 0, err
			},
		},
		TxHooks:    replica.TxHooks[changeRow]{OnMerge: r.correctRetracted},
		SpaceHooks: replica.SpaceHooks[changeRow]{Usage: usageOfChange},
	})
}

// note adds a new state of a key, or of one of its versions, to the feed of each consumer. old is the row
// that was here before the merge; nil: there was none.
func (r *Rows) note(tx *replica.Tx, at replica.Address, key []byte, old *objectRow, now version) error {
	if o := tx.Origin(); o != replica.Coordinator && o != replica.Learned {
		return nil // whoever brought the row has noted it
	}
	all, err := r.writeLocks.Consumers(&tx.Reader, bucketOf(at.PK))
	if err != nil || all == 0 {
		return err
	}
	head := now.head()
	c := changeRow{Key: key, Kind: now.change(), Version: now.name(), Stamp: head.Stamp,
		Sequence: now.sequence(), Provisional: now.Kept == bucket.Versioned && !head.Conditional()}
	switch {
	case now.State == moved:
		c, head.ID = changeRow{Stamp: now.Stamp, Taken: head.Stamp, Retracted: head.Stamp}, now.ID
	case old != nil && old.Winner.head().Compare(head) < 0:
		// A plain write may be older than the conditional write that it replaces. The feed lists it later.
		c.Stamp = max(c.Stamp, old.Winner.head().Stamp+1)
	}
	if now.exists() {
		c.Size, c.ETag = now.Size, now.ETag
	}
	for consumer := bucket.Notifier; consumer <= bucket.Copier; consumer <<= 1 {
		if all&consumer == 0 {
			continue
		}
		if err := r.changes.Merge(tx, changeSort(consumer, c.Stamp, head.ID), c); err != nil {
			return err
		}
	}
	return nil
}

// sequence returns the Change.Sequence of the change that produced this state. It depends on the state alone,
// not on when or in which order a replica receives it.
//
// Writes of a key are ordered as their heads are, since that order decides which one wins. The deletion or
// amendment of a version with an id competes with no write. It is placed at its own time, and in any case
// after the creation of the version and its earlier amendments.
func (v version) sequence() []byte {
	h := v.head()
	if h.Conditional() && v.Kept == bucket.Versioned && v.Amended != (replica.Head{}) {
		h.Root.Stamp = max(h.Root.Stamp+1, h.Stamp)
	}
	order := version{ID: h.ID, Stamp: h.Stamp, Chain: h.Chain}.order()
	return order[:]
}

// correctRetracted follows every merge of a change row. If a version id was retracted after the consumer may
// have published it, the feed reports the deletion of that id, so that a mirror does not keep it for ever.
func (r *Rows) correctRetracted(tx *replica.Tx, at replica.Address, old *changeRow, _, c changeRow) error {
	if !c.needsCorrection() || old != nil && old.needsCorrection() {
		return nil
	}
	// The retry has the same id and timestamp, so the first timestamp tells the two rows apart.
	id := VersionID(at.Sort[len(at.Sort)-len(VersionID{}):])
	binary.BigEndian.PutUint64(id[:], uint64(c.Stamp))
	sequence := bytes.Clone(c.Sequence)
	sequence[len(sequence)-1]++ // the second half is zero for a plain write
	return r.changes.Merge(tx, changeSort(bucket.Consumer(at.Sort[0]), c.Retracted, id),
		changeRow{Key: c.Key, Kind: VersionDeleted, Version: c.Version, Stamp: c.Retracted,
			Sequence: sequence})
}

// change is what the state of a key or version says that has happened.
func (v version) change() ChangeKind {
	switch {
	case v.State == removed:
		return VersionDeleted
	case v.Amended != replica.Head{}:
		return Amended
	case v.State == marker && v.Kept == bucket.Unversioned:
		return Deleted
	case v.State == marker:
		return MarkerCreated
	case v.Multipart:
		return CreatedInParts
	}
	return Created
}

func changeSort(c bucket.Consumer, at hlc.Stamp, id VersionID) []byte {
	return append(binary.BigEndian.AppendUint64([]byte{byte(c)}, uint64(at)), id[:]...)
}

// changesMax is how many changes a page has.
const changesMax = 1000

// Changes returns changes of a bucket that a consumer has not taken, the oldest first: those after from, a
// Change.Order, or from the start. next is nil at the end.
//
// A change may appear late, before others that were read: if a replica was away, or a clock is behind. So a
// consumer begins at the start now and then.
//
// Errors: *quorum.Error. Cost: 1 round, and more if thousands were taken since from.
func (s *Store) Changes(ctx context.Context, b bucket.BucketID, c bucket.Consumer, from []byte) (
	page []Change, next []byte, err error) {
	q := table.ListRequest{Subject: "changes", PK: pkOf(b), Prefix: []byte{byte(c)}, Max: changesMax}
	if from != nil {
		q.From = table.AfterKey(append(q.Prefix[:1:1], from...))
	}
	res, err := table.ListRows(ctx, s.tables, s.rows.changes, q)
	if err != nil {
		return nil, nil, err
	}
	for _, item := range res.Items {
		row := item.Value
		one := Change{Key: Key(row.Key), Kind: row.Kind, Version: row.Version, Size: row.Size,
			At: row.Stamp.Time(), Order: item.Sort[1:], Sequence: row.Sequence, Provisional: row.Provisional,
			row: row}
		if row.ETag != nil {
			one.ETag = row.ETag.String()
		}
		page = append(page, one)
	}
	if res.More {
		next = page[len(page)-1].Order
	}
	return page, next, nil
}

// Take says that a consumer is done with changes, up to a page of them.
//
// Errors: *quorum.Error. Cost: 1 round.
func (s *Store) Take(ctx context.Context, b bucket.BucketID, c bucket.Consumer, page []Change) error {
	return s.markChanges(ctx, b, c, page, func(_ Change, now hlc.Stamp) changeRow {
		return changeRow{Taken: now}
	})
}

// MarkPublished records that a consumer is about to publish the version ids of provisional changes, up to a
// page of them. If such a version gets another id, the feed then reports the deletion of the first one.
// Without this mark, the change only disappears from the feed.
//
// Errors: *quorum.Error. Cost: 1 round, or none if no change is provisional.
func (s *Store) MarkPublished(ctx context.Context, b bucket.BucketID, c bucket.Consumer,
	page []Change) error {
	page = slices.DeleteFunc(slices.Clone(page), func(c Change) bool { return !c.Provisional })
	return s.markChanges(ctx, b, c, page, func(c Change, now hlc.Stamp) changeRow {
		c.row.Published = now // the whole row, since it stays in the feed, also at replicas that missed it
		return c.row
	})
}

// markChanges merges a mark into the rows of some changes.
func (s *Store) markChanges(ctx context.Context, b bucket.BucketID, c bucket.Consumer, page []Change,
	mark func(c Change, now hlc.Stamp) changeRow) error {
	if len(page) == 0 {
		return nil
	}
	now, err := s.clock.Now(ctx)
	if err != nil {
		return err
	}
	rows := make([]replica.Row, len(page))
	for i, one := range page {
		rows[i], err = s.rows.changes.Row(append([]byte{byte(c)}, one.Order...), mark(one, now))
		if err != nil {
			return err
		}
	}
	_, err = s.tables.WriteOne(ctx, table.Write{Subject: "changes", PK: pkOf(b),
		Items: []table.Item{{With: rows}}})
	return err
}

// Waiting counts the changes of a bucket that a consumer has not taken.
//
// Errors: *quorum.Error. Cost: 1 round, however many there are.
func (s *Store) Waiting(ctx context.Context, b bucket.BucketID, c bucket.Consumer) (int64, error) {
	all, err := s.tables.Usage(ctx, pkOf(b), "changes of bucket "+b.String(),
		table.Span{Table: replica.Change, Start: []byte{byte(c)}, End: []byte{byte(c) + 1}})
	if err != nil {
		return 0, err
	}
	return all[0].Count, nil
}
