package object

import (
	"context"
	"encoding/base64"

	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
)

// This file supports the lasting proposals of versions 0.1 and 0.2, which acknowledge a conditional write before any
// replica has stored its version row. Such a proposal can still be pending when the feature level rises, so readers
// look for one at every level.
// Source: ../table/internal/conditional/DESIGN.md, "Lasting proposals".

// mayBeInLastingProposal reports whether a version that a read has not found may exist in a lasting proposal for its
// object row. name is the version ID, which is longer for a conditional write, and found the state of the version row.
func mayBeInLastingProposal(name string, found model.Version) bool {
	return found.State == 0 && len(name) == base64.RawURLEncoding.EncodedLen(len(model.VersionOrder{}))
}

// resolvePendingWrites completes an object's undecided conditional writes by listing its key. That stores the
// version row of a lasting proposal.
func (s *Store) resolvePendingWrites(ctx context.Context, b bucket.BucketID, k Key) error {
	// A replica that has stored the version row no longer reports the proposal. With two or four replicas, the
	// caller's next read can avoid a whole read quorum of those, so the listing has to hear from a write quorum.
	_, err := table.ListRows(ctx, s.tables, s.rows.Objects, table.ListRequest{
		Subject:         "object " + model.QuoteKey(k),
		PK:              model.PartitionKeyOf(b),
		Prefix:          []byte(k),
		End:             append([]byte(k), 0),
		Max:             1,
		FromWriteQuorum: true,
	}, s.withoutWriteBacks().options)
	return err
}
