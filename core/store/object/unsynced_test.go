package object

import (
	"context"
	"testing"

	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

// TestUnsyncedReplicaCausesNoNullVersion checks that a replica that has lost its data, and so does not know that
// the bucket is versioned, cannot make a coordinator retry a write as unversioned.
func TestUnsyncedReplicaCausesNoNullVersion(t *testing.T) {
	c := newTestCluster(t, 71, 0)
	c.atPreviousLevel = true // a query would keep the write from the replica
	all := c.nodes
	a := all[0]
	away := all[1]
	empty := all[2]
	c.nodes = all[:2]
	c.setVersioning(bucket.Versioned)
	c.nodes = all
	empty.must(func(ctx context.Context, _ *Store) error {
		return empty.local.Update(ctx, func(w kv.Writer) error {
			guard := migration.Guard{Newest: 1}
			guard.Put(w)
			return nil
		})
	})
	c.isolate(away)
	if err := a.do(func(ctx context.Context, s *Store) error {
		_, err := putWith(ctx, s, versionedBucket, "k", []byte("first"), WriteOptions{})
		return err
	}); err == nil {
		t.Fatal("a write was acknowledged without a quorum")
	}
	empty.must(func(_ context.Context, s *Store) error {
		return empty.tables.Store.ViewLocal(model.PartitionKeyOf(testBucket), func(r *replica.Reader) error {
			row, found, err := s.rows.Objects.Get(r, []byte("k"))
			if !found || row.Winner.Versioning != bucket.Versioned {
				t.Errorf("the replica has the row: %v, with versioning %v", found, row.Winner.Versioning)
			}
			return err
		})
	})
}
