package acl

import (
	"context"
	"net/http"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/operation"
	"granary/core/store/bucket"
)

// Store changes the ACLs of buckets. *bucket.Store implements it.
type Store interface {
	// SetPublicRead sets a bucket's canned ACL to public-read or private.
	SetPublicRead(ctx context.Context, b bucket.Bucket, public bool) error
}

// Handlers serves the ACL operations of buckets and objects.
type Handlers struct {
	Buckets Store
}

// Routes returns the routes of the package's operations.
func (h *Handlers) Routes() []access.Route {
	return []access.Route{
		access.NewRoute(operation.GetBucketAcl, getACL),
		access.NewEmptyRoute(operation.PutBucketAcl, http.StatusOK, h.putACL),
		access.NewRoute(operation.GetObjectAcl, getACL),
		access.NewEmptyRoute(operation.PutObjectAcl, http.StatusOK, h.putACL),
	}
}
