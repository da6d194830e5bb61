package bucket

import (
	"bytes"
	"context"
	"fmt"

	"granary/core/lib/hlc"
	"granary/core/store/internal/global"
	"granary/core/store/table"
)

// EditSettings calls edit with a bucket as read from a quorum, and keeps all other changes of the bucket's settings and
// grants waiting until it returns. Use it to change a part of a setting, or one that depends on another. edit must
// pass its own context to the setters.
//
// If edit enables versioning, the wait for unreachable nodes follows the release of the lock, which it would outlast.
//
// Errors: the error from edit; ErrInvalidName; ErrNoSuchBucket; *quorum.Error.
func (s *Store) EditSettings(ctx context.Context, name string, edit func(context.Context, Bucket) error) error {
	if err := CheckName(name); err != nil {
		return err
	}
	var versioning *table.Barrier
	err := s.withSettingsLock(ctx, name, func(ctx context.Context, l *editLock) error {
		b, err := s.ByNameFromQuorum(ctx, name)
		if err != nil {
			return err
		}
		err = edit(ctx, b)
		versioning = l.versioning
		return err
	})
	if err != nil {
		return err
	}
	if versioning == nil {
		return nil
	}
	return s.awaitVersioning(ctx, name, versioning)
}

// settingsSubject returns the subject of the edit lock of a bucket's row.
func settingsSubject(name string) string { return "bucket " + name }

// withSettingsLock runs edit under the edit lock of a bucket's row.
func (s *Store) withSettingsLock(ctx context.Context, name string, edit func(context.Context, *editLock) error) error {
	// Registers are never deleted, so a name that no bucket has must not get one.
	row, err := s.buckets.ReadLocal(s.global, s.rows.buckets, name)
	if err == nil && !row.Incarnation.Value.Live {
		_, _, err = s.readBucketForChange(ctx, name)
	}
	if err != nil {
		return err
	}
	return s.cluster.withEditLock(ctx, settingsSubject(name), edit)
}

// rowEdit assigns fields of delta, given the current row of a bucket and the timestamp for the new values.
type rowEdit func(row bucketRow, delta *bucketRow, stamp hlc.Stamp) error

// editRow is the only way to write a bucket's settings and grants. It returns the updated row. Even the replacement of
// a whole setting must take the lock, because a concurrent edit would otherwise write the old value back.
func (s *Store) editRow(ctx context.Context, name string, edit rowEdit) (updated bucketRow, err error) {
	err = s.withSettingsLock(ctx, name, func(ctx context.Context, l *editLock) error {
		row, _, err := s.readBucketForChange(ctx, name)
		if err != nil {
			return err
		}
		stamp, err := l.stampAfter(ctx, row.MaxStamp())
		if err != nil {
			return err
		}

		delta := bucketRow{Incarnation: row.Incarnation}
		if err := edit(row, &delta, stamp); err != nil {
			return err
		}
		updated = row.Join(delta)
		return global.Write(ctx, s.global, s.rows.buckets, name, delta)
	})
	return updated, err
}

// editSameRow is like editRow, but returns ErrRecreated if the name now belongs to a different bucket than b.
func (s *Store) editSameRow(ctx context.Context, b Bucket, edit rowEdit) error {
	_, err := s.editRow(ctx, b.Name, func(row bucketRow, delta *bucketRow, stamp hlc.Stamp) error {
		if !bytes.Equal(row.Incarnation.Value.ID, b.ID[:]) {
			return fmt.Errorf("bucket %q: %w", b.Name, ErrRecreated)
		}
		return edit(row, delta, stamp)
	})
	return err
}
