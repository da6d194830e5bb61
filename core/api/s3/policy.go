package s3

import (
	"net/http"
	"strings"

	"granary/core/s3/policy"
)

// getPolicy answers GetBucketPolicy.
func (c *call) getPolicy() error {
	if c.bucket.Policy == nil {
		return refuse("NoSuchBucketPolicy", "").with("BucketName", c.bucketName)
	}
	document := c.bucket.Policy.Document()
	c.set("Content-Type", "application/json")
	c.head(http.StatusOK, int64(len(document)))
	return c.copy(strings.NewReader(document), int64(len(document)))
}

// putPolicy answers PutBucketPolicy.
func (c *call) putPolicy() error {
	b, err := c.readDocument(policy.SizeMax, digestsChecked)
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
	return c.empty(http.StatusNoContent)
}

// deletePolicy answers DeleteBucketPolicy.
func (c *call) deletePolicy() error {
	if err := c.h.buckets.SetPolicy(c.ctx, c.bucket, nil); err != nil {
		return err
	}
	return c.empty(http.StatusNoContent)
}

// policyStatus answers GetBucketPolicyStatus.
func (c *call) policyStatus() error {
	if c.bucket.Policy == nil {
		return refuse("NoSuchBucketPolicy", "").with("BucketName", c.bucketName)
	}
	return c.document(func(d *doc) {
		d.begin("PolicyStatus")
		d.bool("IsPublic", c.bucket.Policy.Public())
		d.close("PolicyStatus")
	})
}

// getBlock answers GetPublicAccessBlock.
func (c *call) getBlock() error {
	b := c.bucket.Block
	if b == nil {
		return refuse("NoSuchPublicAccessBlockConfiguration", "").with("BucketName", c.bucketName)
	}
	return c.document(func(d *doc) {
		d.begin("PublicAccessBlockConfiguration")
		d.bool("BlockPublicAcls", b.BlockPublicAcls)
		d.bool("IgnorePublicAcls", b.IgnorePublicAcls)
		d.bool("BlockPublicPolicy", b.BlockPublicPolicy)
		d.bool("RestrictPublicBuckets", b.RestrictPublicBuckets)
		d.close("PublicAccessBlockConfiguration")
	})
}

// putBlock answers PutPublicAccessBlock.
func (c *call) putBlock() error {
	b, err := c.readDocument(createMax, digestsChecked)
	if err != nil {
		return err
	}
	block := new(policy.PublicAccessBlock)
	if err := unmarshal(b, "PublicAccessBlockConfiguration", block); err != nil {
		return err
	}
	if err := c.h.buckets.SetBlock(c.ctx, c.bucket, block); err != nil {
		return err
	}
	return c.empty(http.StatusOK)
}

// deleteBlock answers DeletePublicAccessBlock.
func (c *call) deleteBlock() error {
	if err := c.h.buckets.SetBlock(c.ctx, c.bucket, nil); err != nil {
		return err
	}
	return c.empty(http.StatusNoContent)
}
