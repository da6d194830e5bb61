package bucket

import "context"

// ByNameFromQuorum is like ByName, but includes every change that completed before the call. To change the
// bucket based on the result, use EditSettings instead.
//
// Errors: ErrInvalidName; ErrNoSuchBucket; *quorum.Error. Cost: one round trip.
func (s *Store) ByNameFromQuorum(ctx context.Context, name string) (Bucket, error) {
	if err := CheckName(name); err != nil {
		return Bucket{}, err
	}
	row, _, err := s.readBucketForChange(ctx, name)
	if err != nil {
		return Bucket{}, err
	}
	b, _ := s.toBucket(row, name)
	return b, nil
}
