package bucket

import (
	"context"

	"granary/core/lib/hlc"
)

// AddInitialGrant stores a grant, unless the bucket has or has ever had one for the same key. It is for imports, whose
// repetition must not undo a revocation. The caller can find the grant that is in effect in the returned bucket.
//
// Errors: those of ChangeGrant.
func (s *Store) AddInitialGrant(ctx context.Context, name string, g Grant) (Bucket, error) {
	row, err := s.editRow(ctx, name, func(row bucketRow, delta *bucketRow, stamp hlc.Stamp) (err error) {
		// A revocation leaves an entry without permissions, also in a backup. An existing entry is written again,
		// because an earlier attempt may not have reached a quorum.
		entry, exists := row.Grants.Get(g.Key)
		if !exists {
			entry, err = s.newGrantEntry(ctx, row, g.Key)
			entry.Stamp, entry.Value = stamp, g.permissionBits()
		}
		delta.Grants = delta.Grants.JoinKey(g.Key, entry)
		return err
	})
	b, _ := s.toBucket(row, name)
	return b, err
}
