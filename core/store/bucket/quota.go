package bucket

import (
	"context"
	"fmt"
)

func (q Quota) check() error {
	if q.Bytes < 0 || q.Objects < 0 {
		return fmt.Errorf("%w: %d bytes and %d objects, want no negative numbers", ErrInvalidQuota, q.Bytes,
			q.Objects)
	}
	return nil
}

// SetQuota changes a bucket's quota, as a quorum of the voters knows it, and returns it. A zero one is none.
// Of two concurrent changes one wins. Rounds: 2.
//
// Errors: ErrInvalidQuota; ErrNoSuchBucket, also if the name now belongs to another bucket; *quorum.Error.
func (s *Store) SetQuota(ctx context.Context, b Bucket, change func(*Quota)) (Quota, error) {
	row, stamp, err := s.readSameForChange(ctx, b)
	if err != nil {
		return Quota{}, err
	}
	q := row.Quota.Value
	if change(&q); q.check() != nil {
		return Quota{}, q.check()
	}
	return q, write(ctx, s, s.rows.buckets, b.Name, quotaSetting.delta(row, stamp, q))
}

// SetKeyQuota replaces the quota of an access key, for all buckets that it owns together; 0 removes it. It
// takes the lowest stamp that it can, and so loses against a concurrent rotation or deletion: it must not
// bring back a secret.
//
// Errors: ErrInvalidQuota, ErrNoSuchKey, *quorum.Error.
func (s *Store) SetKeyQuota(ctx context.Context, id KeyID, bytes int64) (Key, error) {
	if err := (Quota{Bytes: bytes}).check(); err != nil {
		return Key{}, err
	}
	row, err := readQuorum(ctx, s, s.rows.keys, "key", string(id))
	if err != nil {
		return Key{}, err
	}
	k, ok := row.key(id)
	if !ok {
		return Key{}, fmt.Errorf("access key %.40q: %w", id, ErrNoSuchKey)
	}
	k.QuotaBytes = bytes
	return s.writeKey(ctx, k, row.Generation, row.stamp()+1)
}

// QuotaOf returns the quota of an access key, and if it has one, the buckets that the key owns. They are
// those that this node knows.
func (s *Store) QuotaOf(id KeyID) (q Quota, owned []BucketID, err error) {
	row, err := local(s, s.rows.keys, string(id))
	k, ok := row.key(id)
	if err != nil || !ok || k.QuotaBytes == 0 {
		return q, nil, err
	}
	all, err := s.All()
	for _, b := range all {
		if b.Owner == id {
			owned = append(owned, b.ID)
		}
	}
	return Quota{Bytes: k.QuotaBytes}, owned, err
}
