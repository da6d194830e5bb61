package object

import (
	"context"
	"fmt"
	"testing"

	"granary/core/store/bucket"
)

// TestRelist: a consumer gets all keys of a bucket, each once, also those with many versions or only a delete
// marker.
func TestRelist(t *testing.T) {
	c := newTestCluster(t, 3, 1<<20)
	n := c.nodes[0]
	n.writes("plain", "1")
	c.setBucket(bucket.Versioned, bucket.Copier)
	n.writes("a", "1")
	n.writes("a", "2")
	n.removes("b", "")
	n.changes(bucket.Copier)
	n.must(func(ctx context.Context, s *Store) error {
		if err := s.Relist(ctx, testBucket, bucket.Copier); err != nil {
			return err
		}
		page, _, err := s.Changes(ctx, testBucket, bucket.Copier, nil)
		if err != nil || len(page) != 1 || page[0].Kind != Rest {
			return fmt.Errorf("%+v, %w", page, err)
		}
		listed, more, err := s.RelistMore(ctx, testBucket, bucket.Copier, page[0])
		if err != nil || listed != 3 || more {
			return fmt.Errorf("%d listed, more %v: %w", listed, more, err)
		}
		if err := s.Take(ctx, testBucket, bucket.Copier, page); err != nil {
			return err
		}
		keys := map[Key]int{}
		page, _, err = s.Changes(ctx, testBucket, bucket.Copier, nil)
		for _, one := range page {
			if one.Kind != Listed {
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
