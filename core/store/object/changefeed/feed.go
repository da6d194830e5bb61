package changefeed

import (
	"context"
	"slices"
	"time"

	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// Config holds the dependencies of a Feed. All fields are required.
type Config struct {
	Env    rt.Env
	Tables *table.Tables
	Rows   *model.Tables
	Clock  *hlc.Clock
	// ListKeys is object.Lister.ListVersionedKeys.
	ListKeys func(ctx context.Context, b bucket.BucketID, after model.Key) ([]model.SizedKey, bool, error)
}

// Feed gives the consumers on a node access to the change feeds of all buckets. It keeps no state, and is safe for
// concurrent use.
type Feed struct{ Config }

// New returns a node's Feed.
func New(c Config) *Feed { return &Feed{c} }

// Change is an entry of a bucket's change feed: one change to an object or a version.
type Change struct {
	Key      model.Key
	Kind     model.ChangeKind
	Cause    model.Cause
	Version  string // client-visible version ID; see Info.VersionName
	Size     int64  // in bytes; after a deletion Size is 0 and ETag is empty, unless ExplicitDate is set
	ETag     string
	At       time.Time
	Position []byte // position in the feed, 24 bytes
	// Sequence orders the changes to one key: a later change has a greater value, and duplicate reports of a
	// change have equal values. It is 32 bytes long, or nil for the kinds BackfillKey and BackfillCursor.
	Sequence []byte
	// Provisional is true if the version ID may still change because the write may be retried with a higher
	// timestamp. A consumer must call MarkPublished before publishing such an ID.
	Provisional bool
	// ExplicitDate is the modification date that the writer of a deleted version specified, in Unix seconds, or 0.
	// Only bucket replication receives it.
	ExplicitDate int64
	// FormerTags is the model.ChecksumTags of the tags that the version's last retagging has replaced, or 0 if they are
	// unknown. Only bucket replication receives it.
	FormerTags uint32

	row model.ChangeRow // the stored row, as read from the feed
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
func (f *Feed) ListChanges(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers, from []byte) (
	page []Change, next []byte, err error) {
	q := table.ListRequest{
		Subject: "changes",
		PK:      model.PartitionKeyOf(b),
		Prefix:  []byte{model.FeedPrefix(c)},
		Max:     f.Env.BatchLimit("change feed: changes per page", changesPageMax),
	}
	if from != nil {
		q.From = table.AfterKey(append(q.Prefix[:1:1], from...))
	}

	res, err := table.ListRows(ctx, f.Tables, f.Rows.Changes, q, table.ReadOptions{})
	if err != nil {
		return nil, nil, err
	}

	for _, item := range res.Items {
		row := item.Value
		change := Change{
			Key:          model.Key(row.Key),
			Kind:         row.Kind,
			Cause:        row.Cause,
			Version:      row.Version,
			Size:         row.Size,
			At:           row.Stamp.Time(),
			Position:     item.Sort[1:],
			Sequence:     row.Sequence,
			Provisional:  row.Provisional,
			ExplicitDate: row.Modified,
			FormerTags:   row.FormerTags,
			row:          row,
		}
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

// MayHaveDeletions reports whether consumer c has yet to acknowledge a deletion, or has too many changes to tell.
//
// Errors: *quorum.Error. Cost: up to ten round trips.
func (f *Feed) MayHaveDeletions(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers) (bool, error) {
	const pagesMax = 10
	isDeletion := func(c Change) bool {
		return c.Kind == model.Deleted || c.Kind == model.MarkerCreated || c.Kind == model.VersionDeleted
	}
	var from []byte
	for range pagesMax {
		page, next, err := f.ListChanges(ctx, b, c, from)
		if err != nil {
			return false, err
		}
		if found := slices.ContainsFunc(page, isDeletion); found || next == nil {
			return found, nil
		}
		from = next
	}
	return true, nil
}

// AckChanges records that consumer c has processed up to one page of changes, which removes them from its
// feed.
//
// Errors: *quorum.Error. Cost: 1 round trip.
func (f *Feed) AckChanges(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers, page []Change) error {
	return f.markChanges(ctx, b, c, page, func(_ Change, now hlc.Stamp) model.ChangeRow {
		return model.ChangeRow{Acked: now}
	})
}

// MarkPublished records that consumer c is about to publish the version IDs of up to one page of provisional
// changes. If a retry later gives such a version a new ID, the feed reports the deletion of the original ID.
// Without this mark, the retracted change simply disappears from the feed.
//
// Errors: *quorum.Error. Cost: 1 round trip, or none if no change is provisional.
func (f *Feed) MarkPublished(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers, page []Change) error {
	page = slices.DeleteFunc(slices.Clone(page), func(c Change) bool { return !c.Provisional })
	return f.markChanges(ctx, b, c, page, func(c Change, now hlc.Stamp) model.ChangeRow {
		c.row.Published = now // write the whole row: it stays in the feed, and a replica may have missed it
		return c.row
	})
}

// markChanges merges the row returned by mark into the stored row of each change in page.
func (f *Feed) markChanges(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers, page []Change,
	mark func(c Change, now hlc.Stamp) model.ChangeRow) error {
	if len(page) == 0 {
		return nil
	}
	now, err := f.Clock.Now(ctx)
	if err != nil {
		return err
	}

	rows := make([]replica.Row, len(page))
	for i, change := range page {
		rows[i], err = f.Rows.Changes.EncodeRow(append([]byte{model.FeedPrefix(c)}, change.Position...),
			mark(change, now))
		if err != nil {
			return err
		}
	}

	return f.writeChanges(rpc.WithPriority(ctx, rpc.Background), b, rows)
}

// writeChanges stores rows of a bucket's feeds at a write quorum.
func (f *Feed) writeChanges(ctx context.Context, b bucket.BucketID, rows []replica.Row) error {
	_, err := f.Tables.WriteOne(ctx, table.Write{
		Subject: "changes",
		PK:      model.PartitionKeyOf(b),
		Items:   []table.WriteItem{{With: rows}},
	})
	return err
}

// ChangeBacklog returns the number of the bucket's changes that consumer c has not acknowledged.
//
// Errors: *quorum.Error. Cost: 1 round trip, regardless of the size of the backlog.
func (f *Feed) ChangeBacklog(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers) (int64, error) {
	all, err := f.Tables.Usage(ctx, model.PartitionKeyOf(b), "changes of bucket "+b.String(),
		table.UsageSpan{
			Table: replica.Change,
			Start: []byte{model.FeedPrefix(c)},
			End:   []byte{model.FeedPrefix(c) + 1},
		})
	if err != nil {
		return 0, err
	}
	return all[0].Count, nil
}
