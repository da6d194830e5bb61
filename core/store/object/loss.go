package object

import (
	"context"
	"errors"
	"fmt"

	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// isWinnerOf reports whether the object's version is still the newest in a read. Otherwise the later replies lack its
// content because it has been overwritten.
func (o *Object) isWinnerOf(f *table.FetchResult) bool {
	_, rows, err := table.DecodeRows(f, o.s.rows.Versions)
	if err == nil && len(rows) == 0 { // the read was by key, or has taken an unversioned object for the null version
		_, rows, err = table.DecodeRows(f, o.s.rows.Objects)
	}
	return err == nil && len(rows) == 1 && rows[0].Winner.ID == o.version.ID && rows[0].Winner.Exists()
}

// removeLostVersions repeats the deletions of versions that have failed on a lost row, after discarding that row.
func (s *Store) removeLostVersions(ctx context.Context, b *bucket.Bucket, removals []RemoveRequest, indexes []int,
	results []RemoveResult) {
	var again []int
	for _, i := range indexes {
		if !errors.Is(results[i].Err, replica.ErrLost) {
			continue
		}
		results[i].Err = s.discardLostRows(ctx, b, removals[i])
		if results[i].Err == nil {
			again = append(again, i)
		}
	}
	if len(again) > 0 {
		s.removeVersions(ctx, b.ID, removals, again, results)
	}
}

// discardLostRows discards the lost rows that prevent the deletion of a version: its own row, and the object row.
//
// Errors: ErrLocked; errors of the replicas.
func (s *Store) discardLostRows(ctx context.Context, b *bucket.Bucket, r RemoveRequest) error {
	if b.ObjectLock != nil {
		if _, err := s.Head(ctx, b.ID, r.Key, r.Version); errors.Is(err, replica.ErrLost) {
			return fmt.Errorf("version %s of object %s: %w: its lock is lost, so only an operator can remove it, with "+
				"granary lost discard", r.Version, model.QuoteKey(r.Key), ErrLocked)
		}
	}
	row, err := model.RowQuery(b.ID, r.Key, r.Version, model.FetchObjectArgs{})
	if err == nil {
		err = s.tables.DiscardLostRow(ctx, row)
	}
	if err != nil {
		return err
	}

	// The object row is rebuilt from the newest version. If that is another lost one, both stay as they are.
	if _, err := s.findNextVersion(ctx, b.ID, r.Key, model.NullSortKey(r.Key)); err != nil {
		return nil
	}
	return s.tables.DiscardLostRow(ctx, replica.RowQuery{Table: replica.Object, PK: row.PK, Sort: []byte(r.Key)})
}
