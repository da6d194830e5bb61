package s3

import (
	"net/http"
	"strings"

	"granary/core/s3/policy"
)

// getPolicy handles the S3 GetBucketPolicy operation.
func (c *request) getPolicy() error {
	if c.bucket.Policy == nil {
		return newError("NoSuchBucketPolicy", "").addDetail("BucketName", c.bucketName)
	}
	document := c.bucket.Policy.Document()
	c.setHeader("Content-Type", "application/json")
	c.writeHeader(http.StatusOK, int64(len(document)))
	return c.streamBody(strings.NewReader(document), int64(len(document)))
}

// putPolicy handles the S3 PutBucketPolicy operation.
func (c *request) putPolicy() error {
	b, err := c.readBufferedBody(policy.SizeMax, digestsChecked)
	if err != nil {
		return err
	}
	p, err := policy.Parse(c.bucketName, string(b))
	if err != nil {
		return err
	}
	if err := c.h.buckets.SetPolicy(c.ctx, c.bucket, p); err != nil {
		return err
	}
	c.storedPolicy = p.Document()
	return c.sendEmpty(http.StatusNoContent)
}

// deletePolicy handles the S3 DeleteBucketPolicy operation.
func (c *request) deletePolicy() error {
	if err := c.h.buckets.SetPolicy(c.ctx, c.bucket, nil); err != nil {
		return err
	}
	return c.sendEmpty(http.StatusNoContent)
}

// getPolicyStatus handles the S3 GetBucketPolicyStatus operation.
func (c *request) getPolicyStatus() error {
	if c.bucket.Policy == nil {
		return newError("NoSuchBucketPolicy", "").addDetail("BucketName", c.bucketName)
	}
	return c.sendXMLResult(func(d *xmlWriter) {
		d.openRoot("PolicyStatus")
		d.writeBool("IsPublic", c.bucket.Policy.IsPublic())
		d.close("PolicyStatus")
	})
}

// getPublicAccessBlock handles the S3 GetPublicAccessBlock operation.
func (c *request) getPublicAccessBlock() error {
	b := c.bucket.PublicAccessBlock
	if b == nil {
		return newError("NoSuchPublicAccessBlockConfiguration", "").addDetail("BucketName", c.bucketName)
	}
	return c.sendXMLResult(func(d *xmlWriter) {
		d.openRoot("PublicAccessBlockConfiguration")
		d.writeBool("BlockPublicAcls", b.BlockPublicAcls)
		d.writeBool("IgnorePublicAcls", b.IgnorePublicAcls)
		d.writeBool("BlockPublicPolicy", b.BlockPublicPolicy)
		d.writeBool("RestrictPublicBuckets", b.RestrictPublicBuckets)
		d.close("PublicAccessBlockConfiguration")
	})
}

// putPublicAccessBlock handles the S3 PutPublicAccessBlock operation.
func (c *request) putPublicAccessBlock() error {
	b, err := c.readBufferedBody(aclBodyMax, digestsChecked)
	if err != nil {
		return err
	}
	block := new(policy.PublicAccessBlock)
	if err := unmarshalConfig(b, "PublicAccessBlockConfiguration", block); err != nil {
		return err
	}
	if err := c.h.buckets.SetPublicAccessBlock(c.ctx, c.bucket, block); err != nil {
		return err
	}
	return c.sendEmpty(http.StatusOK)
}

// deletePublicAccessBlock handles the S3 DeletePublicAccessBlock operation.
func (c *request) deletePublicAccessBlock() error {
	if err := c.h.buckets.SetPublicAccessBlock(c.ctx, c.bucket, nil); err != nil {
		return err
	}
	return c.sendEmpty(http.StatusNoContent)
}
