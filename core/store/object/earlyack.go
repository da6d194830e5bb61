package object

import (
	"context"

	"granary/core/store/bucket"
)

// This file supports coordinators of versions 0.1 to 0.3; see model/earlyack.go.

// finishUnversionedProposals completes a bucket's pending writes if a replica has refused a plain write whose
// versioning state was the current one. It does so if the version would erase an unversioned proposal.
func (s *Store) finishUnversionedProposals(ctx context.Context, b bucket.BucketID,
	refused, current bucket.Versioning) error {
	if refused != bucket.Versioned || current != bucket.Versioned {
		return nil
	}
	return recoverListedWrites(ctx, s.tables, s.rows, b, nil)
}
