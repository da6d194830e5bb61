package s3

import (
	"context"

	"granary/core/api/internal/signer"
	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/acl"
	"granary/core/api/s3/internal/backend"
	"granary/core/api/s3/internal/buckets"
	"granary/core/api/s3/internal/ingest"
	"granary/core/api/s3/internal/objects"
	"granary/core/api/sts"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/table"
)

// Buckets provides the bucket operations behind the S3 API. Each subject declares those that it needs. Errors are
// those of package bucket.
type Buckets interface {
	access.Authorizer
	acl.Store
	buckets.Store
	ingest.Store
	objects.Store
	// ConfirmExists looks up a bucket's name again after a write failed with bucket.ErrWriteLocked. It returns nil if
	// any bucket has that name, even a new one.
	ConfirmExists(ctx context.Context, b bucket.Bucket) error
}

// Keys looks up the senders of requests, and issues their sessions. *identity.Store implements it.
type Keys interface {
	signer.CallerStore
	sts.Store
}

var _ Buckets = (*bucket.Store)(nil)

// AdaptObjectStore adapts an object.Store to the Objects interface.
func AdaptObjectStore(s *object.Store) backend.Objects { return storeAdapter{s} }

// storeAdapter wraps an object.Store so that its methods return the interfaces of package backend.
type storeAdapter struct{ *object.Store }

// Get opens an object for reading. On failure it returns a nil interface, not a typed nil pointer.
func (s storeAdapter) Get(ctx context.Context, b bucket.BucketID, k object.Key, o object.GetOptions) (backend.Object,
	error) {
	found, err := s.Store.Get(ctx, b, k, o)
	if err != nil {
		return nil, err
	}
	return found, nil
}

// Copier adapts object.Store.Copier.
func (s storeAdapter) Copier() backend.Copier { return s.Store.Copier() }

// Uploads adapts object.Store.Uploads.
func (s storeAdapter) Uploads() backend.Uploads { return s.Store.Uploads() }

// WithOptions adapts object.Store.WithOptions.
func (s storeAdapter) WithOptions(o table.ReadOptions) backend.Objects {
	return storeAdapter{s.Store.WithOptions(o)}
}
