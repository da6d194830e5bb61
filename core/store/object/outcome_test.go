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
	"granary/sim/sched"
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
	for _, n := range c.nodes[:2] {
		n.must(func(ctx context.Context, s *Store) error {
			row, err := s.rows.Uploads.EncodeRow(model.UploadSortKey("k", u.id),
				model.UploadRow{State: model.UploadAborted, Ended: 1})
			return errors.Join(err, n.tables.Apply(ctx, model.PartitionKeyOf(testBucket), []replica.Row{row}))
		})
	}
	c.Run(time.Second)
	c.nodes[2].expect("k", "", "part")
	if !errors.Is(result, quorum.ErrUnknown) {
		t.Errorf("the object is visible, but the error is %v", result)
	}
}

// TestReplannedWrite: some replicas refuse a write because the versioning has changed, and others may store
// it. If the second attempt fails, even before it sends anything, the outcome is unknown.
func TestReplannedWrite(t *testing.T) {
	c := newSpeculatingCluster(t, "")
	c.setVersioning(bucket.Versioned)
	write := func(as bucket.Versioning) error {
		if as == bucket.Unversioned {
			return &replica.Refusal{Code: "bucket-versioning-" + bucket.Versioned.String()}
		}
		return &quorum.Error{Op: "write"}
	}
	err := c.nodes[0].do(func(ctx context.Context, s *Store) error {
		return s.retryOnVersioningChange(ctx, testBucket, bucket.Unversioned, false, write)
	})
	if !errors.Is(err, quorum.ErrUnknown) {
		t.Errorf("%v, want %v", err, quorum.ErrUnknown)
	}
}

// Two replicas refuse a deletion because the versioning has changed, and the coordinator then fails to read the new
// state. It cannot know what the third replica has done.
func TestRefusedDeletionWithoutRetryHasUnknownOutcome(t *testing.T) {
	c := newSpeculatingCluster(t, "")
	a := c.nodes[0]
	c.setBucketAt(c.nodes[:2], bucket.Versioned, 0)
	c.inject(requestFault{from: a, to: "abc", method: "table.ranges"})

	err := a.do(func(ctx context.Context, s *Store) error {
		return s.Remove(ctx, plainBucket, []RemoveRequest{{Key: "k"}})[0].Err
	})
	if !errors.Is(err, quorum.ErrUnknown) {
		t.Errorf("%v, want %v", err, quorum.ErrUnknown)
	}
}

// One replica has missed the enabling of versioning, and another is unreachable. The first must not talk the
// coordinator into a write without a version, which would later replace the object from before versioning.
func TestOutdatedReplicaDoesNotChooseVersioning(t *testing.T) {
	for _, mutant := range withControl(sched.MutantsToTest("versions: a write adopts the state of a replica")) {
		c := newSpeculatingCluster(t, mutant)
		c.atPreviousLevel = sched.MutantsBuilt // otherwise the table resends the write, and hides the refusal
		a := c.nodes[0]
		a.writes("k", "before versioning")
		c.Run(time.Second)
		c.setBucketAt(c.nodes[:2], bucket.Versioned, 0)

		c.nodes[1].crash()
		err := a.do(func(ctx context.Context, s *Store) error {
			_, err := putWith(ctx, s, versionedBucket, "k", []byte("later"), WriteOptions{})
			return err
		})
		if err != nil && mutant == "" {
			t.Errorf("the write returned %v", err)
		}
		c.nodes[1].boot()
		c.setVersioning(bucket.Versioned)
		c.startAll()
		c.Run(time.Minute)
		a.writes("k", "last")

		if got := a.version("k", NullVersion); (got == "before versioning") != (mutant == "") {
			t.Errorf("mutant %q: the null version has: %s", mutant, got)
		}
	}
}
