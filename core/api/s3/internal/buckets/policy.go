package buckets

import (
	"net/http"
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/policy"
)

// publicAccessBlockBodyMax limits the body of PutPublicAccessBlock, in bytes.
const publicAccessBlockBodyMax = 16 << 10

// getPolicy handles the S3 GetBucketPolicy operation.
func getPolicy(w *response.Writer, r *request.Request, a *access.Authorization) error {
	if a.Bucket.Policy == nil {
		return s3err.New("NoSuchBucketPolicy", "").AddDetail("BucketName", r.BucketName)
	}
	document := a.Bucket.Policy.Document()
	w.SetHeader("Content-Type", "application/json")
	w.WriteHeader(http.StatusOK, int64(len(document)))
	return w.StreamBody(strings.NewReader(document), int64(len(document)))
}

// putPolicy handles the S3 PutBucketPolicy operation.
func (h *Handlers) putPolicy(w *response.Writer, r *request.Request, a *access.Authorization) error {
	b, err := a.ReadDocument(policy.TextMax, request.DigestsChecked)
	if err != nil {
		return err
	}
	p, err := policy.Parse(a.Bucket.Name, string(b))
	if err != nil {
		return err
	}
	if err := p.CheckConditionKeys(a.Bucket.Policy); err != nil {
		return err
	}
	if err := h.Buckets.SetPolicy(r.Context, a.Bucket, p); err != nil {
		return err
	}
	w.StoredPolicy = p.Document()
	return nil
}

// getPolicyStatus handles the S3 GetBucketPolicyStatus operation.
func getPolicyStatus(w *response.Writer, r *request.Request, a *access.Authorization) error {
	if a.Bucket.Policy == nil {
		return s3err.New("NoSuchBucketPolicy", "").AddDetail("BucketName", r.BucketName)
	}
	return w.SendXMLResult("PolicyStatus", func(d *s3xml.Writer) {
		d.WriteBool("IsPublic", a.Bucket.Policy.IsPublic())
	})
}

// getPublicAccessBlock handles the S3 GetPublicAccessBlock operation.
func getPublicAccessBlock(w *response.Writer, r *request.Request, a *access.Authorization) error {
	b := a.Bucket.PublicAccessBlock
	if b == nil {
		return s3err.New("NoSuchPublicAccessBlockConfiguration", "").AddDetail("BucketName", r.BucketName)
	}
	return w.SendXMLResult("PublicAccessBlockConfiguration", func(d *s3xml.Writer) {
		d.WriteBool("BlockPublicAcls", b.BlockPublicAcls)
		d.WriteBool("IgnorePublicAcls", b.IgnorePublicAcls)
		d.WriteBool("BlockPublicPolicy", b.BlockPublicPolicy)
		d.WriteBool("RestrictPublicBuckets", b.RestrictPublicBuckets)
	})
}

// putPublicAccessBlock handles the S3 PutPublicAccessBlock operation.
func (h *Handlers) putPublicAccessBlock(_ *response.Writer, r *request.Request, a *access.Authorization) error {
	block := new(policy.PublicAccessBlock)
	if err := a.ReadConfig(publicAccessBlockBodyMax, "PublicAccessBlockConfiguration", block); err != nil {
		return err
	}
	return h.Buckets.SetPublicAccessBlock(r.Context, a.Bucket, block)
}
