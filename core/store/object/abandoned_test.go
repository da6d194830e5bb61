package object

import (
	"context"
	"testing"
	"time"

	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

// The newest version is deleted, so that the previous one becomes current again. The object row then names the deleted
// version in its history, which must not keep the scrub from freeing a stray copy of that version's content.
func TestScrubFreesContentNamedByRestoredVersion(t *testing.T) {
	c := reclaimCluster(t, 53)
	c.setVersioning(bucket.Versioned)
	n := c.nodes[0]
	n.writes("k", "kept")
	newest := n.writes("k", "deleted")
	c.Run(time.Second)
	stray := model.ContentSortKey([]byte("k"), block.Owner(n.rows().objects["k"].Winner.ID), 0)
	n.removes("k", newest)
	c.settle()

	n.must(func(ctx context.Context, s *Store) error {
		return s.tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
			tx := rows(model.PartitionKeyOf(testBucket))
			return s.rows.Contents.Merge(tx, stray, model.ContentRow{Data: []byte("deleted")})
		})
	})
	n.tables.Repairer.StartScrub()
	c.settle()

	if leaks := c.leaks(); len(leaks) > 0 {
		t.Errorf("leaks after the scrub: %v", leaks)
	}
	n.expectContent("k", []byte("kept"))
}
