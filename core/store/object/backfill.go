package object

import (
	"context"

	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// StartBackfill begins to add every existing key of a bucket to a consumer's change feed. It appends one
// BackfillCursor change, which the consumer passes to ContinueBackfill.
//
// Errors: *quorum.Error. Cost: 1 round trip.
func (s *Store) StartBackfill(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers) error {
	now, err := s.clock.Now(ctx)
	if err != nil {
		return err
	}
	return s.appendChanges(ctx, b, c, []changeRow{{Kind: BackfillCursor, Stamp: now}})
}

// ContinueBackfill appends up to 1,000 keys after cursor to the feed as BackfillKey changes, followed by a
// new BackfillCursor if keys remain. It returns the number of keys added since StartBackfill and whether more
// remain. The consumer then acknowledges cursor; if it crashes before doing so, some keys may be reported
// twice.
//
// Errors: *quorum.Error. Cost: 3 round trips.
func (s *Store) ContinueBackfill(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers,
	cursor Change) (n int64, more bool, err error) {
	versions, more, err := s.listVersionsAtLeast(ctx, b, VersionsQuery{KeyMarker: string(cursor.Key), Max: PageMax}, 1)
	if err != nil {
		return 0, false, err
	}
	now, err := s.clock.Now(ctx)
	if err != nil {
		return 0, false, err
	}
	var rows []changeRow
	last := cursor.Key
	for _, v := range versions {
		if v.Key != last {
			rows = append(rows, changeRow{Key: []byte(v.Key), Kind: BackfillKey, Stamp: now})
		}
		last = v.Key
	}
	n = cursor.Size + int64(len(rows))
	if more {
		rows = append(rows, changeRow{Key: []byte(last), Kind: BackfillCursor, Stamp: now + 1, Size: n})
	}
	if len(rows) == 0 {
		return n, false, nil
	}
	return n, more, s.appendChanges(ctx, b, c, rows)
}

// QueueKey appends a BackfillKey change to a consumer's feed, so that the consumer examines the key again.
//
// Errors: *quorum.Error. Cost: 1 round trip.
func (s *Store) QueueKey(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers, k Key) error {
	now, err := s.clock.Now(ctx)
	if err != nil {
		return err
	}
	return s.appendChanges(ctx, b, c, []changeRow{{Key: []byte(k), Kind: BackfillKey, Stamp: now}})
}

// appendChanges writes change rows to a consumer's feed.
func (s *Store) appendChanges(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers, all []changeRow) error {
	rows := make([]replica.Row, len(all))
	for i, change := range all {
		var err error
		if rows[i], err = s.rows.changes.EncodeRow(changeSortKey(c, change.Stamp, s.newID()), change); err != nil {
			return err
		}
	}
	return s.saveRows(ctx, b, "changes", rows...)
}
