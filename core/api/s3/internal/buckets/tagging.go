package buckets

import (
	"net/http"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/tagging"
)

// getBucketTags handles the S3 GetBucketTagging operation.
func getBucketTags(w *response.Writer, r *request.Request, a *access.Authorization) error {
	if len(a.Bucket.Tags) == 0 {
		return s3err.New("NoSuchTagSet", "").AddDetail("BucketName", r.BucketName)
	}
	return w.SendXMLResult(func(d *s3xml.Writer) { d.WriteTagging(a.Bucket.Tags) })
}

// putBucketTags handles the S3 PutBucketTagging operation.
func (h *Handlers) putBucketTags(w *response.Writer, r *request.Request, a *access.Authorization) error {
	tags, err := a.ReadTags(tagging.BucketMax)
	if err != nil {
		return err
	}
	if err := h.Buckets.SetTags(r.Context, a.Bucket, tags); err != nil {
		return err
	}
	return w.SendEmpty(http.StatusNoContent)
}

// deleteBucketTags handles the S3 DeleteBucketTagging operation.
func (h *Handlers) deleteBucketTags(w *response.Writer, r *request.Request, a *access.Authorization) error {
	if err := h.Buckets.SetTags(r.Context, a.Bucket, nil); err != nil {
		return err
	}
	return w.SendEmpty(http.StatusNoContent)
}
