package ingest

import (
	"time"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/backend"
	"granary/core/api/s3/internal/readthrough"
	"granary/core/api/s3/internal/request"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// Store checks retention periods. *bucket.Store implements it.
type Store interface {
	// CheckRetention denies a retention that ends later than the bucket's or the cluster's maximum allows.
	CheckRetention(b *bucket.Bucket, until time.Time) error
}

// Ingester prepares the writes of objects and parts.
type Ingester struct {
	Buckets Store
	Quotas  backend.Quotas // nil admits all writes
	Imports *readthrough.Sources
}

// NewObject is the validated and authorized object that a request writes.
type NewObject struct {
	Headers []object.Header
	Options object.WriteOptions
	Body    *request.Body
	MaxSize int64 // an upper bound of the content's size, in bytes
}

// PrepareObject returns the object that a PutObject or PostObject request writes. Its content stays unread.
func (in *Ingester) PrepareObject(r *request.Request, a *access.Authorization) (o NewObject, err error) {
	if o.Headers, err = NewObjectHeaders(r, a); err != nil {
		return o, err
	}
	if o.Options.Lock, err = in.ParseLockHeaders(r, a); err != nil {
		return o, err
	}
	if r.Form != nil {
		o.Options.Cause = object.CauseForm
		o.Body, o.MaxSize, err = r.OpenFormFile()
		return o, err
	}

	if o.Body, err = r.OpenBody(request.FullObject); err != nil {
		return o, err
	}
	o.MaxSize = o.Body.Size
	o.Options.Condition = r.Condition
	o.Options.Deduplicate = a.MayDeduplicate()
	o.Options.Modified = r.Modified
	return o, nil
}
