package buckets

import (
	"context"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/importstate"
	"granary/core/s3/tagging"
	"granary/core/store/bucket"
)

// getBucketTags handles the S3 GetBucketTagging operation.
func getBucketTags(w *response.Writer, r *request.Request, a *access.Authorization) error {
	tags := a.Bucket.Tags
	if !r.BypassesReadThrough() {
		tags = importstate.ClientTags(tags)
	}
	if len(tags) == 0 {
		return s3err.New("NoSuchTagSet", "").AddDetail("BucketName", r.BucketName)
	}
	return w.SendXMLResult("Tagging", func(d *s3xml.Writer) { d.WriteTagging(tags) })
}

// putBucketTags handles the S3 PutBucketTagging operation.
func (h *Handlers) putBucketTags(_ *response.Writer, r *request.Request, a *access.Authorization) error {
	limit := tagging.BucketMax
	if r.BypassesReadThrough() { // the tags of imports do not count
		limit *= 2
	}
	tags, err := a.ReadTags(limit)
	if err != nil {
		return err
	}
	return h.replaceTags(r, a.Bucket, tags)
}

// deleteBucketTags handles the S3 DeleteBucketTagging operation.
func (h *Handlers) deleteBucketTags(_ *response.Writer, r *request.Request, a *access.Authorization) error {
	return h.replaceTags(r, a.Bucket, nil)
}

// replaceTags replaces a bucket's tags. Only an importer's request sees and replaces the tags of imports.
func (h *Handlers) replaceTags(r *request.Request, b bucket.Bucket, tags tagging.Set) error {
	if r.BypassesReadThrough() {
		return h.Buckets.SetTags(r.Context, b, tags)
	}
	return h.Buckets.EditSettings(r.Context, b.Name, func(ctx context.Context, current bucket.Bucket) error {
		return h.Buckets.SetTags(ctx, b, append(importstate.ClientTags(tags), importstate.ImportTags(current.Tags)...))
	})
}
