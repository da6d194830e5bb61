package changefeed

import (
	"context"

	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

// StartBackfill begins to add every existing key of a bucket to a consumer's change feed. It appends one
// BackfillCursor change, which the consumer passes to ContinueBackfill.
//
// Errors: *quorum.Error. Cost: 1 round trip.
func (f *Feed) StartBackfill(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers) error {
	now, err := f.Clock.Now(ctx)
	if err != nil {
		return err
	}
	return f.appendChanges(ctx, b, c, []model.ChangeRow{{Kind: model.BackfillCursor, Stamp: now}})
}

// ContinueBackfill appends up to 1,000 keys after cursor to the feed as BackfillKey changes, followed by a
// new BackfillCursor if keys remain. It returns the number of keys added since StartBackfill and whether more
// remain. The consumer then acknowledges cursor; if it crashes before doing so, some keys may be reported
// twice.
//
// Errors: *quorum.Error. Cost: 3 round trips.
func (f *Feed) ContinueBackfill(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers,
	cursor Change) (n int64, more bool, err error) {
	keys, more, err := f.ListKeys(ctx, b, cursor.Key)
	if err != nil {
		return 0, false, err
	}
	now, err := f.Clock.Now(ctx)
	if err != nil {
		return 0, false, err
	}

	var rows []model.ChangeRow
	last := cursor.Key
	for _, k := range keys {
		rows = append(rows, model.ChangeRow{Key: []byte(k.Key), Kind: model.BackfillKey, Size: k.Size, Stamp: now})
		last = k.Key
	}

	// The cursor carries the running total in its size. Its later timestamp places it behind the keys of this page.
	n = cursor.Size + int64(len(rows))
	if more {
		rows = append(rows, model.ChangeRow{Key: []byte(last), Kind: model.BackfillCursor, Stamp: now + 1, Size: n})
	}
	if len(rows) == 0 {
		return n, false, nil
	}
	return n, more, f.appendChanges(ctx, b, c, rows)
}

// QueueKey appends a BackfillKey change to a consumer's feed, so that the consumer examines the key again. version
// may be empty, and is returned in Change.Version.
//
// Errors: *quorum.Error. Cost: 1 round trip.
func (f *Feed) QueueKey(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers, k model.Key,
	version string) error {
	now, err := f.Clock.Now(ctx)
	if err != nil {
		return err
	}
	row := model.ChangeRow{Key: []byte(k), Kind: model.BackfillKey, Version: version, Stamp: now}
	return f.appendChanges(ctx, b, c, []model.ChangeRow{row})
}

// appendChanges writes change rows to a consumer's feed.
func (f *Feed) appendChanges(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers,
	all []model.ChangeRow) error {
	rows := make([]replica.Row, len(all))
	for i, change := range all {
		var err error
		if rows[i], err = f.Rows.Changes.EncodeRow(model.ChangeSortKey(c, change.Stamp, model.NewID(f.Env)),
			change); err != nil {
			return err
		}
	}
	return f.writeChanges(ctx, b, rows)
}
