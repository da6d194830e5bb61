package object

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// TestRefusedCompletion: an abort overtakes a completion at two replicas, while the third stores the object.
// The completion may still become visible, so its error must report an unknown outcome.
func TestRefusedCompletion(t *testing.T) {
	c := newTestCluster(t, 70, 0)
	u := c.upload("k")
	refs := u.parts([]byte("part"))
	c.Run(time.Second)
	a := c.nodes[0]
	var result error
	s := a.store.atLevel(table.Monotonic) // reads at a quorum before it writes
	a.Env.Go("complete", func() { _, result = u.complete(a.Env.Background(), s, refs...) })
	c.Run(roundTrip) // the upload was read
	for _, n := range c.nodes[1:] {
		n.must(func(ctx context.Context, s *Store) error {
			row, err := s.rows.Uploads.EncodeRow(model.UploadSortKey("k", u.id),
				model.UploadRow{State: model.UploadAborted, Ended: 1})
			return errors.Join(err, n.tables.Apply(ctx, model.PartitionKeyOf(testBucket), []replica.Row{row}))
		})
	}
	c.Run(time.Second)
	a.expect("k", "", "part")
	if !errors.Is(result, quorum.ErrUnknown) {
		t.Errorf("the object is visible, but the error is %v", result)
	}
}

// TestReplannedWrite: some replicas refuse a write because the versioning has changed, and others may store
// it. If the second attempt fails, even before it sends anything, the outcome is unknown.
func TestReplannedWrite(t *testing.T) {
	err := retryOnVersioningChange(bucket.Unversioned, false, false, func(as bucket.Versioning) error {
		if as == bucket.Unversioned {
			return &replica.Refusal{Code: "bucket-versioning-" + bucket.Versioned.String()}
		}
		return &quorum.Error{Op: "write"}
	})
	if !errors.Is(err, quorum.ErrUnknown) {
		t.Errorf("%v, want %v", err, quorum.ErrUnknown)
	}
}

// A replica that has missed the enabling of a trash cannot make a write unversioned.
func TestWriteToTrashPlaceStaysVersioned(t *testing.T) {
	err := retryOnVersioningChange(bucket.Versioned, true, false, func(as bucket.Versioning) error {
		if as != bucket.Versioned {
			return nil
		}
		return &replica.Refusal{Code: "bucket-versioning-" + bucket.Unversioned.String()}
	})
	if !errors.Is(err, quorum.ErrUnknown) {
		t.Errorf("%v, want %v", err, quorum.ErrUnknown)
	}
}
