package object

import (
	"context"

	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// The kinds of changes that are none: the consumer wants to know what is there.
const (
	Listed ChangeKind = 7 // the key was there at that time
	Rest   ChangeKind = 8 // so may be keys behind this one, see RelistMore
)

// Relist puts all that is in a bucket on the list of a consumer, as if it had just been changed. It adds one
// change of kind Rest, with which the consumer calls RelistMore.
//
// Errors: *quorum.Error. Cost: 1 round.
func (s *Store) Relist(ctx context.Context, b bucket.BucketID, c bucket.Consumer) error {
	now, err := s.clock.Now(ctx)
	if err != nil {
		return err
	}
	return s.list(ctx, b, c, []changeRow{{Kind: Rest, Stamp: now}})
}

// RelistMore adds the next thousand keys to the list, as changes of kind Listed, and a change of kind Rest
// for those behind them. It returns how many keys have been added since Relist, and whether there are more.
// Then the consumer takes rest. If it stops before that, it may be told of some keys twice.
//
// Errors: *quorum.Error. Cost: 3 rounds.
func (s *Store) RelistMore(ctx context.Context, b bucket.BucketID, c bucket.Consumer, rest Change) (n int64,
	more bool, err error) {
	page, err := s.ListVersions(ctx, b, VersionsQuery{KeyMarker: string(rest.Key), Max: PageMax})
	if err != nil {
		return 0, false, err
	}
	now, err := s.clock.Now(ctx)
	if err != nil {
		return 0, false, err
	}
	var rows []changeRow
	last := rest.Key
	for _, v := range page.Versions {
		if v.Key != last {
			rows = append(rows, changeRow{Key: []byte(v.Key), Kind: Listed, Stamp: now})
		}
		last = v.Key
	}
	n = rest.Size + int64(len(rows))
	if page.Truncated {
		rows = append(rows, changeRow{Key: []byte(last), Kind: Rest, Stamp: now + 1, Size: n})
	}
	if len(rows) == 0 {
		return n, false, nil
	}
	return n, page.Truncated, s.list(ctx, b, c, rows)
}

// list adds changes to the list of a consumer.
func (s *Store) list(ctx context.Context, b bucket.BucketID, c bucket.Consumer, all []changeRow) error {
	rows := make([]replica.Row, len(all))
	for i, one := range all {
		var err error
		if rows[i], err = s.rows.changes.Row(changeSort(c, one.Stamp, s.newID()), one); err != nil {
			return err
		}
	}
	return s.save(ctx, b, "changes", rows...)
}
