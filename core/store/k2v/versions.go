package k2v

import (
	"context"
	"encoding/binary"

	"github.com/zeebo/blake3"

	"granary/core/store/bucket"
)

// PartitionVersion identifies the state of the items under a partition key.
type PartitionVersion struct {
	PK string
	// Version changes a few seconds after any replica has stored a write. It may also change without one.
	Version [32]byte
}

// ListPartitionVersions returns the version of each partition key of a bucket, in order. Unlike ReadIndex, it
// includes partition keys that have only tombstones.
//
// Errors: *quorum.Error. Cost: a quorum read of the bucket's whole index.
func (s *Store) ListPartitionVersions(ctx context.Context, b bucket.BucketID) (all []PartitionVersion, err error) {
	_, err = s.walkIndex(ctx, b, KeyRange{}, false, nil,
		func(sort []byte, row indexRow) (bool, error) {
			// A row that holds only the ballot of a conditional write has no partition key, and is counted under
			// the empty one.
			if len(sort) == 0 {
				return true, nil
			}
			var state []byte
			for _, c := range row.Replicas.All() {
				state = binary.BigEndian.AppendUint64(state, c.At)
			}
			all = append(all, PartitionVersion{string(sort), blake3.Sum256(state)})
			return true, nil
		})
	return all, err
}
