package bucket

import "context"

// ByNameFromQuorum is like ByName, but includes every change that completed before the call. Use it to edit a
// part of a setting: the local copy may lack a rule that was just added through another node.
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
