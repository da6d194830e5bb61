package s3

import (
	"bytes"
	"errors"
	"net/http"
	"strings"

	"granary/core/cluster/quorum"
	"granary/core/lib/limit"
	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/store/bucket"
)

// listBuckets handles ListBuckets. It lists the buckets that the caller can see.
func (c *request) listBuckets() error {
	maxBuckets, err := c.parseNumberParam("max-buckets", bucketsPageMax, bucketsPageMax)
	if err != nil {
		return err
	}
	if maxBuckets == 0 {
		return invalidArgument("max-buckets", "0", "The value must be between 1 and 10000.")
	}
	prefix, after := c.params.get("prefix"), c.params.get("continuation-token")
	page, next, err := c.readBucketPage(prefix, after, int(maxBuckets))
	if err != nil {
		return err
	}
	return c.sendXMLResult(func(d *xmlWriter) {
		d.openRoot("ListAllMyBucketsResult")
		d.writeOwner("Owner", string(c.caller.ID()))
		d.open("Buckets")
		for _, b := range page {
			d.open("Bucket")
			d.writeText("Name", b.Name)
			d.writeTime("CreationDate", b.Created)
			d.writeText("BucketRegion", c.h.region)
			d.close("Bucket")
		}
		d.close("Buckets")
		d.writeTextIfNotEmpty("Prefix", prefix)
		d.writeTextIfNotEmpty("ContinuationToken", next)
		d.close("ListAllMyBucketsResult")
	})
}

// readBucketPage returns up to maxBuckets buckets with names greater than after, and the continuation token if
// there are more.
func (c *request) readBucketPage(prefix, after string, maxBuckets int) (page []bucket.Bucket, next string, err error) {
	if region := c.params.get("bucket-region"); region != "" && region != c.h.region {
		return nil, "", nil
	}
	page, err = c.h.buckets.BucketsVisibleTo(c.ctx, c.caller,
		bucket.Page{From: after + "\x00", Prefix: prefix, Limit: maxBuckets + 1})
	if len(page) > maxBuckets {
		page, next = page[:maxBuckets], page[maxBuckets-1].Name
	}
	return page, next, err
}

// checkBucketLimit rejects CreateBucket if the access key already owns the maximum number of buckets.
// inFlight is the number of other buckets that the key is currently creating on this node.
func (c *request) checkBucketLimit(inFlight int) error {
	if c.h.bucketsMax == 0 {
		return nil
	}
	own, err := c.h.buckets.CountBuckets(bucket.OwnedBy(c.caller.ID()))
	if err != nil || own+inFlight < c.h.bucketsMax {
		return err
	}
	same, err := c.h.buckets.BucketsVisibleTo(c.ctx, c.caller, bucket.Page{Prefix: c.bucketName, Limit: 1})
	if err != nil {
		return err
	}
	if len(same) > 0 && same[0].Name == c.bucketName && same[0].Owner == c.caller.ID() {
		return nil // the bucket exists, and Create reports that
	}
	if own >= c.h.bucketsMax {
		return newError("TooManyBuckets", "")
	}
	return newError("SlowDown", "Concurrent requests may use up the bucket limit of this access key: retry "+
		"after they complete.")
}

// legacyRegion is the region in which, as in S3, creating a bucket that the caller already owns succeeds. Old
// clients rely on this.
const legacyRegion = "us-east-1"

// initialSettings holds the settings that a CreateBucket request specifies for the new bucket.
type initialSettings struct {
	tags       tagging.Set
	ownership  bucket.Ownership
	publicRead bool
	objectLock bool
}

// isDefault reports whether the settings are those of any new bucket.
func (s *initialSettings) isDefault() bool {
	return len(s.tags) == 0 && s.ownership == bucket.OwnerEnforced && !s.publicRead && !s.objectLock
}

// createBucket handles the S3 CreateBucket operation.
func (c *request) createBucket() error {
	b, err := c.readBufferedBody(taggingBodyMax, digestsChecked)
	if err != nil {
		return err
	}
	settings, err := c.parseInitialSettings(b)
	if err != nil {
		return err
	}
	if err := c.authorizeInitialSettings(&settings); err != nil {
		return err
	}
	owner := limit.Client{Credential: string(c.caller.ID())}
	c.h.creating.TryAcquire(owner)
	defer c.h.creating.Release(owner, 1)
	if err := c.checkBucketLimit(int(c.h.creating.UnitsHeldBy(owner) - 1)); err != nil {
		return err
	}
	if settings.objectLock {
		if err := c.checkCanEnableObjectLock(); err != nil {
			return err
		}
	}
	created, err := c.h.buckets.Create(c.ctx, c.bucketName, c.caller.ID())
	if err == nil {
		err = c.configureNewBucket(created, &settings)
	}
	// An existing bucket may lack the requested settings, so success would be misleading.
	if err != nil && (!settings.isDefault() || c.h.region != legacyRegion || !errors.Is(err, bucket.ErrBucketOwned)) {
		return err
	}
	c.setHeader("Location", "/"+c.bucketName)
	return c.sendEmpty(http.StatusOK)
}

// parseInitialSettings parses and validates the headers and the optional body of a CreateBucket request.
func (c *request) parseInitialSettings(b []byte) (s initialSettings, err error) {
	var x struct {
		Region string       `xml:"LocationConstraint"`
		Tags   []tagElement `xml:"Tags>Tag"`
	}
	if len(bytes.TrimSpace(b)) > 0 {
		if err := unmarshalConfig(b, "CreateBucketConfiguration", &x); err != nil {
			return s, err
		}
	}
	if region := strings.TrimSpace(x.Region); region != "" && region != c.h.region {
		return s, newError("InvalidLocationConstraint", "This endpoint's region is "+c.h.region+".").
			addDetail("LocationConstraint", sanitizeForMessage(region))
	}
	value := c.headers.Get("X-Amz-Bucket-Object-Lock-Enabled")
	if s.objectLock = strings.EqualFold(value, "true"); value != "" && !s.objectLock &&
		!strings.EqualFold(value, "false") {
		return s, invalidArgument("x-amz-bucket-object-lock-enabled", sanitizeForMessage(value),
			"The value must be true or false.")
	}
	s.ownership, _ = bucket.ParseOwnership(c.headers.Get("X-Amz-Object-Ownership")) // headerRules has checked it
	c.bucket.Ownership = s.ownership
	if s.publicRead, err = c.parseACLHeaders(); err != nil {
		return s, err
	}
	if s.tags, err = toTagSet(x.Tags); err != nil {
		return s, err
	}
	return s, checkTags(s.tags, tagging.BucketMax)
}

// authorizeInitialSettings checks that the caller, as the owner of the new bucket, could also make the settings
// afterwards. Otherwise CreateBucket would bypass its limits and the Deny statements of its identity policies.
func (c *request) authorizeInitialSettings(s *initialSettings) error {
	owned := bucket.Bucket{Name: c.bucketName, Grants: []bucket.Grant{{Key: c.caller.ID(), Owner: true}}}
	for _, setting := range [...]struct {
		requested bool
		action    policy.Action
	}{
		{s.publicRead, "s3:PutBucketAcl"},
		{c.headers.Get("X-Amz-Object-Ownership") != "", "s3:PutBucketOwnershipControls"},
		{s.objectLock, "s3:PutBucketObjectLockConfiguration"},
		{s.objectLock, "s3:PutBucketVersioning"},
		{len(s.tags) > 0, "s3:TagResource"},
		{len(s.tags) > 0, "s3:PutBucketTagging"},
	} {
		if setting.requested {
			if err := c.authorizeAction(&owned, setting.action, ""); err != nil {
				return err
			}
		}
	}
	return nil
}

// configureNewBucket applies the initial settings to a newly created bucket. On failure it deletes the bucket,
// because the owner might otherwise rely on a setting, such as object lock, that is not there.
func (c *request) configureNewBucket(b bucket.Bucket, s *initialSettings) (err error) {
	if s.objectLock {
		if err = c.h.buckets.SetVersioning(c.ctx, b, bucket.Versioned); err == nil {
			err = c.h.buckets.SetObjectLock(c.ctx, b, bucket.ObjectLock{})
		}
	}
	if err == nil && len(s.tags) > 0 {
		err = c.h.buckets.SetTags(c.ctx, b, s.tags)
	}
	if err == nil && s.ownership != bucket.OwnerEnforced {
		err = c.h.buckets.SetOwnership(c.ctx, b, s.ownership)
	}
	if err == nil && s.publicRead {
		err = c.h.buckets.SetPublicRead(c.ctx, b, true)
	}
	if err != nil {
		err = errors.Join(err, quorum.WrapPartialFailure("bucket "+b.Name, c.h.buckets.Delete(c.ctx, b)))
	}
	return err
}

// headBucket handles the S3 HeadBucket operation.
func (c *request) headBucket() error {
	c.setHeader("X-Amz-Bucket-Region", c.h.region)
	return c.sendEmpty(http.StatusOK)
}

// deleteBucket handles the S3 DeleteBucket operation.
func (c *request) deleteBucket() error {
	if err := c.h.buckets.Delete(c.ctx, c.bucket); err != nil {
		return err
	}
	return c.sendEmpty(http.StatusNoContent)
}

// getBucketLocation handles GetBucketLocation. The location constraint of us-east-1 is empty.
func (c *request) getBucketLocation() error {
	return c.sendXMLResult(func(d *xmlWriter) {
		d.openRoot("LocationConstraint")
		if c.h.region != legacyRegion {
			d.b = appendXMLText(d.b, c.h.region)
		}
		d.close("LocationConstraint")
	})
}
