package object

import (
	"context"

	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

// ExpireObject deletes the current object of a key for a lifecycle rule, provided that its row still has the head that
// the rule was evaluated on.
//
// Errors: model.ErrStateChanged, ErrNoSuchKey, ErrConflict, bucket.ErrWriteLocked, *quorum.Error.
func (s *Store) ExpireObject(ctx context.Context, b *bucket.Bucket, k Key, head replica.Head) error {
	unchanged := Condition{ETag: "*", expectedHead: head}
	return s.removeIf(ctx, b, RemoveRequest{Key: k, Condition: unchanged, cause: model.CauseExpiration}).Err
}

// ExpireVersions permanently deletes noncurrent versions of one key for a lifecycle rule, and returns an error or nil
// for each. With loneMarker, versions must instead hold one delete marker, which is deleted if the key has no other
// version.
//
// The replica that evaluated the rule may have missed that a version was changed or is current again, so each deletion
// checks both in quorum reads before it is proposed.
//
// Errors: model.ErrStateChanged; those of Remove.
func (s *Store) ExpireVersions(ctx context.Context, b *bucket.Bucket, k Key, versions []model.VersionRef,
	loneMarker bool) (errs []error) {
	if loneMarker {
		if err := s.checkMarkerIsAlone(ctx, b.ID, k, versions[0].Name); err != nil {
			return []error{err}
		}
	}

	removals := make([]RemoveRequest, len(versions))
	for i, v := range versions {
		removals[i] = RemoveRequest{Key: k, Version: v.Name, cause: model.CauseExpiration, expectedHead: v.Head,
			onlyNoncurrent: !loneMarker}
	}
	for _, result := range s.Remove(ctx, b, removals) {
		errs = append(errs, result.Err)
	}
	return errs
}

// checkMarkerIsAlone lists a key's versions at a quorum, because one replica may have missed some, and returns
// model.ErrStateChanged unless the named delete marker is the only one.
func (s *Store) checkMarkerIsAlone(ctx context.Context, b bucket.BucketID, k Key, name string) error {
	q := VersionsQuery{Prefix: string(k), ExactKey: true, Max: 2}
	versions, _, err := s.listVersionsAtLeast(ctx, b, q, q.Max)
	if err == nil && (len(versions) != 1 || versions[0].Version != name) {
		return model.ErrStateChanged
	}
	return err
}
