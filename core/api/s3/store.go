package s3

import (
	"context"

	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/table"
)

var _ Buckets = (*bucket.Store)(nil)

// AdaptObjectStore adapts an object.Store to the Objects interface.
func AdaptObjectStore(s *object.Store) Objects { return storeAdapter{s} }

// storeAdapter wraps an object.Store so that Get returns the Object interface.
type storeAdapter struct{ *object.Store }

// Get opens an object for reading. On failure it returns a nil interface, not a typed nil pointer.
func (s storeAdapter) Get(ctx context.Context, b bucket.BucketID, k object.Key, o object.GetOptions) (Object, error) {
	found, err := s.Store.Get(ctx, b, k, o)
	if err != nil {
		return nil, err
	}
	return found, nil
}

// WithOptions adapts object.Store.WithOptions.
func (s storeAdapter) WithOptions(o table.ReadOptions) Objects {
	return storeAdapter{s.Store.WithOptions(o)}
}
