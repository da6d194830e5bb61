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

// FormUpload is the validated and authorized content of a POST form.
type FormUpload struct {
	Headers []object.Header
	Options object.WriteOptions
	Body    *request.Body
	MaxSize int64 // an upper bound of the file's size, in bytes
}

// PrepareForm returns the object that a PostObject request writes. The file stays unread.
func (in *Ingester) PrepareForm(r *request.Request, a *access.Authorization) (f FormUpload, err error) {
	if f.Headers, err = NewObjectHeaders(r, a); err != nil {
		return f, err
	}
	f.Options.Cause = object.CauseForm
	if f.Options.Lock, err = in.ParseLockHeaders(r, a); err != nil {
		return f, err
	}
	f.Body, f.MaxSize, err = r.OpenFormFile()
	return f, err
}
