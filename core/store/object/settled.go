package object

import (
	"bytes"
	"context"
	"time"

	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// IsWriteSettled reports whether all later reads will reflect the write of an object or a delete marker, unless none
// ever will. The write is given by the version ID, sequence and time of its entry in the change feed. That entry can be
// read as soon as one replica has the write, and nothing announces that the others have received it.
//
// Errors: *quorum.Error. Cost: 1 round trip, or 2 for a noncurrent version.
func (s *Store) IsWriteSettled(ctx context.Context, b bucket.BucketID, k Key, version string, sequence []byte,
	at time.Time) (bool, error) {
	// All replicas have had the same writes up to the watermark. One that they lack was lost, or deleted and purged.
	var gc replica.GCState
	err := s.tables.Store.ViewLocal(model.PartitionKeyOf(b), func(r *replica.Reader) (err error) {
		gc, err = r.GCState()
		return err
	})
	if err != nil {
		return false, err
	}
	if at.Before(gc.Watermark.Time()) {
		return true, nil
	}

	current, err := s.readCurrentVersion(ctx, b, k)
	if err != nil {
		return false, err
	}
	head := current.Head()
	reached := model.Version{ID: head.ID, Stamp: head.Stamp, Chain: head.Chain}.OrderKey()
	if order := bytes.Compare(reached[:], sequence); order == 0 || VersionRank(version) == "" {
		return order >= 0, nil
	}

	v, err := s.atLevel(table.Monotonic).readMetadata(ctx, b, k, version)
	if err != nil {
		return false, err
	}
	return v.State != 0 && !current.MissedWriteOf(v) && !current.HidesNewerVersion(v), nil
}
