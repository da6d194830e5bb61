package buckets

import (
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/store/bucket"
)

// getOwnership handles the S3 GetBucketOwnershipControls operation.
func getOwnership(w *response.Writer, r *request.Request, a *access.Authorization) error {
	if a.Bucket.Ownership == bucket.NoOwnershipControls {
		return s3err.New("OwnershipControlsNotFoundError", "").AddDetail("BucketName", r.BucketName)
	}
	return w.SendXMLResult("OwnershipControls", func(d *s3xml.Writer) {
		d.WriteNestedText("Rule", "ObjectOwnership", a.Bucket.Ownership.String())
	})
}

// putOwnership handles the S3 PutBucketOwnershipControls operation.
func (h *Handlers) putOwnership(_ *response.Writer, r *request.Request, a *access.Authorization) error {
	var x struct {
		Ownership string `xml:"Rule>ObjectOwnership"`
	}
	if err := a.ReadConfig(s3xml.SettingBodyMax, "OwnershipControls", &x); err != nil {
		return err
	}

	o, ok := bucket.ParseOwnership(strings.TrimSpace(x.Ownership))
	if !ok {
		return s3xml.ErrInvalidConfig("The ObjectOwnership must be BucketOwnerEnforced, BucketOwnerPreferred or " +
			"ObjectWriter.")
	}
	if !o.EnablesACLs() && a.Bucket.Ownership.EnablesACLs() && a.Bucket.PublicRead {
		return s3err.New("InvalidBucketAclWithObjectOwnership", "ACLs cannot be disabled while the bucket has a "+
			"public ACL: set its ACL to private first.")
	}

	return h.Buckets.SetOwnership(r.Context, a.Bucket, o)
}
