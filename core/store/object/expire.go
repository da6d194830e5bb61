package object

import (
	"bytes"
	"context"
	"slices"

	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// Lifecycle carries out the actions of lifecycle rules: it expires objects and versions, and moves them to other
// storage classes. Package expiry decides what is due, from the rows of one replica. Each action therefore checks at a
// quorum that its subject is unchanged. It is safe for concurrent use.
type Lifecycle struct{ s *Store }

// Lifecycle returns the lifecycle actions for the objects of s.
func (s *Store) Lifecycle() Lifecycle { return Lifecycle{s} }

// ExpireObject deletes the current object of a key for a lifecycle rule, provided that its row still has the head that
// the rule was evaluated on.
//
// Errors: model.ErrStateChanged, ErrNoSuchKey, ErrConflict, bucket.ErrWriteLocked, *quorum.Error.
func (l Lifecycle) ExpireObject(ctx context.Context, b *bucket.Bucket, k Key, head replica.Head) error {
	unchanged := Condition{ETag: "*", expectedHead: head}
	return l.s.removeIf(ctx, b, RemoveRequest{Key: k, Condition: unchanged, cause: model.CauseExpiration}).Err
}

// ExpireVersions permanently deletes noncurrent versions of one key for a lifecycle rule, and returns an error or nil
// for each. With loneMarker, versions must instead hold one delete marker, which is deleted if the key has no other
// version.
//
// The replica that evaluated the rule may have missed that a version was changed or is current again, so each deletion
// checks both in quorum reads before it is proposed.
//
// Errors: model.ErrStateChanged; those of Remove.
func (l Lifecycle) ExpireVersions(ctx context.Context, b *bucket.Bucket, k Key, versions []model.VersionRef,
	loneMarker bool) (errs []error) {
	if loneMarker {
		if err := l.checkMarkerIsAlone(ctx, b.ID, k, versions[0].Name); err != nil {
			return []error{err}
		}
	}

	removals := make([]RemoveRequest, len(versions))
	for i, v := range versions {
		removals[i] = RemoveRequest{
			Key:            k,
			Version:        v.Name,
			cause:          model.CauseExpiration,
			expectedHead:   v.Head,
			onlyNoncurrent: !loneMarker,
		}
	}
	for _, result := range l.s.Remove(ctx, b, removals) {
		errs = append(errs, result.Err)
	}
	return errs
}

// ListVersionRange returns the versions and delete markers of a key from position newest to position oldest, and its
// null version wherever that lies. They are ordered newest first, and have only the fields of a listing. If newest is
// zero, they begin with the current version.
//
// Errors: *quorum.Error.
// Cost: 1 round trip for every 1,000 versions, and one more unless newest is zero.
func (l Lifecycle) ListVersionRange(ctx context.Context, b bucket.BucketID, k Key,
	newest, oldest model.VersionOrder) (all []model.Version, err error) {
	q := table.ListRequest{
		Subject: "versions of " + model.QuoteKey(k),
		PK:      model.PartitionKeyOf(b),
		Prefix:  model.EscapeKey(k),
		End:     append(oldest.SortKey(k), 0),
	}
	if newest != (model.VersionOrder{}) { // the listing then begins after the row of the null version
		null, err := l.s.readMetadata(ctx, b, k, NullVersion)
		if err != nil {
			return nil, err
		}
		if null.IsListable() {
			all = append(all, null)
		}
		first := newest.SortKey(k)
		q.From = table.AfterKey(first[:len(first)-1])
	}

	for more := true; more; {
		page, err := table.ListRows(ctx, l.s.tables, l.s.rows.Versions, q, l.s.options)
		if err != nil {
			return nil, err
		}
		for _, item := range page.Items {
			all = append(all, item.Value.Winner)
		}
		q.From, more = page.Next, page.More
	}
	slices.SortFunc(all, func(v, other model.Version) int {
		own, others := v.OrderKey(), other.OrderKey()
		return bytes.Compare(others[:], own[:])
	})
	return all, nil
}

// checkMarkerIsAlone lists a key's versions at a quorum, because one replica may have missed some, and returns
// model.ErrStateChanged unless the named delete marker is the only one.
func (l Lifecycle) checkMarkerIsAlone(ctx context.Context, b bucket.BucketID, k Key, name string) error {
	q := VersionsQuery{Prefix: string(k), ExactKey: true, Max: 2}
	versions, _, err := l.s.Lister().listVersionsAtLeast(ctx, b, q, q.Max)
	if err == nil && (len(versions) != 1 || versions[0].Version != name) {
		return model.ErrStateChanged
	}
	return err
}
