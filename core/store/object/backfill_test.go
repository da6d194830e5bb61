package object

import (
	"context"
	"fmt"
	"testing"

	"granary/core/store/bucket"
	"granary/core/store/object/model"
)

// TestRelist: a backfill reports every key exactly once, including keys with many versions or only a delete
// marker.
func TestRelist(t *testing.T) {
	c := newTestCluster(t, 3, 1<<20)
	n := c.nodes[0]
	n.writes("plain", "1")
	c.setBucket(bucket.Versioned, bucket.Replicator)
	n.writes("a", "1")
	n.writes("a", "2")
	n.removes("b", "")
	n.changes(bucket.Replicator)
	n.must(func(ctx context.Context, s *Store) error {
		if err := nodeOf(s).changeFeed.StartBackfill(ctx, testBucket, bucket.Replicator); err != nil {
			return err
		}
		page, _, err := nodeOf(s).changeFeed.ListChanges(ctx, testBucket, bucket.Replicator, nil)
		if err != nil || len(page) != 1 || page[0].Kind != model.BackfillCursor {
			return fmt.Errorf("%+v, %w", page, err)
		}
		listed, more, err := nodeOf(s).changeFeed.ContinueBackfill(ctx, testBucket, bucket.Replicator, page[0])
		if err != nil || listed != 3 || more {
			return fmt.Errorf("%d listed, more %v: %w", listed, more, err)
		}
		if err := nodeOf(s).changeFeed.AckChanges(ctx, testBucket, bucket.Replicator, page); err != nil {
			return err
		}
		keys := map[Key]int{}
		page, _, err = nodeOf(s).changeFeed.ListChanges(ctx, testBucket, bucket.Replicator, nil)
		for _, one := range page {
			if one.Kind != model.BackfillKey {
				t.Errorf("%+v", one)
			}
			keys[one.Key]++
		}
		if len(page) != 3 || keys["a"] != 1 || keys["b"] != 1 || keys["plain"] != 1 {
			t.Errorf("got %v", keys)
		}
		return err
	})
}
