package bucket

import (
	"context"
	"fmt"

	"granary/core/lib/hlc"
	"granary/core/store/identity"
)

func (q Quota) validate() error {
	if q.Bytes < 0 || q.Objects < 0 {
		return fmt.Errorf("%w: %d bytes and %d objects: limits must not be negative", ErrInvalidQuota, q.Bytes,
			q.Objects)
	}
	return nil
}

// SetQuota applies change to a bucket's quota, as read from a quorum, and returns the result. A zero Quota
// means no limits.
//
// Errors: ErrInvalidQuota; ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetQuota(ctx context.Context, b Bucket, change func(*Quota)) (Quota, error) {
	var q Quota
	err := s.editSameRow(ctx, b, func(row bucketRow, delta *bucketRow, stamp hlc.Stamp) error {
		q = row.Quota.Value
		change(&q)
		quotaSetting.assign(delta, stamp, q)
		return q.validate()
	})
	if err != nil {
		return Quota{}, err
	}
	return q, nil
}

// SetKeyQuota sets the limit on the total size of all buckets that an access key owns; 0 removes it.
//
// Errors: ErrInvalidQuota, identity.ErrNoSuchKey, *quorum.Error.
func (s *Store) SetKeyQuota(ctx context.Context, id identity.KeyID, bytes int64) (identity.Key, error) {
	if err := (Quota{Bytes: bytes}).validate(); err != nil {
		return identity.Key{}, err
	}
	return s.identities.SetQuotaBytes(ctx, id, bytes)
}

// KeyQuota returns the quota of an access key and, if it has a quota, the buckets that it owns, according to
// this node's copy. Places are left out, because each has its own quota.
func (s *Store) KeyQuota(id identity.KeyID) (q Quota, owned []BucketID, err error) {
	k, err := s.identities.LocalKey(id)
	if err != nil {
		return q, nil, err
	}
	if k.QuotaBytes == 0 {
		return q, nil, nil
	}
	all, err := s.Search(SearchQuery{In: OwnedBy(id)})
	for _, b := range all {
		if !b.Place {
			owned = append(owned, b.ID)
		}
	}
	return Quota{Bytes: k.QuotaBytes}, owned, err
}
