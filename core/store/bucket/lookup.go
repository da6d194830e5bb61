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
	b, _ := row.toBucket(name, s.policies)
	return b, nil
}

// KeyName returns the name of an access key in this node's copy, for display. It returns "" if the key has no
// name, is unknown or cannot be read.
func (s *Store) KeyName(id KeyID) string {
	row, err := s.keys.readLocal(s, s.rows.keys, string(id))
	if err != nil {
		return ""
	}
	k, _ := row.toKey(id)
	return k.Name
}
