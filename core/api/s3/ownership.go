package s3

import (
	"net/http"
	"strings"

	"granary/core/store/bucket"
)

// getOwnership handles the S3 GetBucketOwnershipControls operation.
func (c *request) getOwnership() error {
	if c.bucket.Ownership == bucket.NoOwnershipControls {
		return newError("OwnershipControlsNotFoundError", "").addDetail("BucketName", c.bucketName)
	}
	return c.sendXMLResult(func(d *xmlWriter) {
		d.openRoot("OwnershipControls")
		d.open("Rule")
		d.writeText("ObjectOwnership", c.bucket.Ownership.String())
		d.close("Rule")
		d.close("OwnershipControls")
	})
}

// putOwnership handles the S3 PutBucketOwnershipControls operation.
func (c *request) putOwnership() error {
	b, err := c.readBufferedBody(settingBodyMax, digestsChecked)
	if err != nil {
		return err
	}
	var x struct {
		Ownership string `xml:"Rule>ObjectOwnership"`
	}
	if err := unmarshalConfig(b, "OwnershipControls", &x); err != nil {
		return err
	}
	o, ok := bucket.ParseOwnership(strings.TrimSpace(x.Ownership))
	if !ok {
		return errInvalidConfig("The ObjectOwnership must be BucketOwnerEnforced, BucketOwnerPreferred or " +
			"ObjectWriter.")
	}
	if !o.EnablesACLs() && c.bucket.Ownership.EnablesACLs() && c.bucket.PublicRead {
		return newError("InvalidBucketAclWithObjectOwnership", "ACLs cannot be disabled while the bucket has a "+
			"public ACL: set its ACL to private first.")
	}
	if err := c.h.buckets.SetOwnership(c.ctx, c.bucket, o); err != nil {
		return err
	}
	return c.sendEmpty(http.StatusOK)
}

// deleteOwnership handles DeleteBucketOwnershipControls. As in S3, this enables ACLs.
func (c *request) deleteOwnership() error {
	if err := c.h.buckets.SetOwnership(c.ctx, c.bucket, bucket.NoOwnershipControls); err != nil {
		return err
	}
	return c.sendEmpty(http.StatusNoContent)
}
