package s3

import (
	"errors"
	"net/http"
	"strings"

	"granary/core/cluster/quorum"
	"granary/core/lib/limit"
	"granary/core/store/bucket"
)

// listBuckets handles ListBuckets. It lists the buckets on which the access key has a grant.
func (c *request) listBuckets() error {
	all, err := c.h.buckets.BucketsVisibleTo(c.ctx, c.accessKey.ID)
	if err != nil {
		return err
	}
	maxBuckets, err := c.parseNumberParam("max-buckets", bucketsPageMax, bucketsPageMax)
	if err != nil {
		return err
	}
	if maxBuckets == 0 {
		return invalidArgument("max-buckets", "0", "The value must be between 1 and 10000.")
	}
	prefix, after := c.params.get("prefix"), c.params.get("continuation-token")
	page, next := c.paginateBuckets(all, prefix, after, int(maxBuckets))
	return c.sendXMLResult(func(d *xmlWriter) {
		d.openRoot("ListAllMyBucketsResult")
		d.writeOwner("Owner", string(c.accessKey.ID))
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

// paginateBuckets returns up to maxBuckets buckets with names greater than after, and the continuation token if
// there are more.
func (c *request) paginateBuckets(all []bucket.Bucket, prefix, after string, maxBuckets int) (page []bucket.Bucket,
	next string) {
	if region := c.params.get("bucket-region"); region != "" && region != c.h.region {
		return nil, ""
	}
	for _, b := range all {
		if b.Name <= after || !strings.HasPrefix(b.Name, prefix) {
			continue
		}
		if len(page) == maxBuckets {
			return page, page[maxBuckets-1].Name
		}
		page = append(page, b)
	}
	return page, ""
}

// checkBucketLimit rejects CreateBucket if the access key already owns the maximum number of buckets.
// inFlight is the number of other buckets that the key is currently creating on this node.
func (c *request) checkBucketLimit(inFlight int) error {
	if c.h.bucketsMax == 0 {
		return nil
	}
	all, err := c.h.buckets.BucketsVisibleTo(c.ctx, c.accessKey.ID)
	if err != nil {
		return err
	}
	own := 0
	for _, b := range all {
		if b.Owner != c.accessKey.ID {
			continue
		}
		if own++; b.Name == c.bucketName {
			return nil // the bucket exists, and Create reports that
		}
	}
	if own >= c.h.bucketsMax {
		return newError("TooManyBuckets", "")
	}
	if own+inFlight >= c.h.bucketsMax {
		return newError("SlowDown", "Concurrent requests may use up the bucket limit of this access key: retry "+
			"after they complete.")
	}
	return nil
}

// legacyRegion is the region in which, as in S3, creating a bucket that the caller already owns succeeds. Old
// clients rely on this.
const legacyRegion = "us-east-1"

// createBucket handles the S3 CreateBucket operation.
func (c *request) createBucket() error {
	b, err := c.readBufferedBody(createBucketBodyMax, digestsChecked)
	if err != nil {
		return err
	}
	region, err := parseCreateBucket(b)
	if err != nil {
		return err
	}
	if region != "" && region != c.h.region {
		return newError("InvalidLocationConstraint", "This endpoint's region is "+c.h.region+".").
			addDetail("LocationConstraint", sanitizeForMessage(region))
	}
	owner := limit.Client{Credential: string(c.accessKey.ID)}
	c.h.creating.TryAcquire(owner)
	defer c.h.creating.Release(owner, 1)
	if err := c.checkBucketLimit(int(c.h.creating.UnitsHeldBy(owner) - 1)); err != nil {
		return err
	}
	value := c.headers.Get("X-Amz-Bucket-Object-Lock-Enabled")
	lock := strings.EqualFold(value, "true")
	if value != "" && !lock && !strings.EqualFold(value, "false") {
		return invalidArgument("x-amz-bucket-object-lock-enabled", sanitizeForMessage(value),
			"The value must be true or false.")
	}
	if lock {
		if err := c.checkCanEnableObjectLock(); err != nil {
			return err
		}
	}
	created, err := c.h.buckets.Create(c.ctx, c.bucketName, c.accessKey.ID)
	if err == nil && lock {
		err = c.enableLockOnNewBucket(created)
	}
	if err != nil && (lock || c.h.region != legacyRegion || !errors.Is(err, bucket.ErrBucketOwned)) {
		return err
	}
	c.setHeader("Location", "/"+c.bucketName)
	return c.sendEmpty(http.StatusOK)
}

// enableLockOnNewBucket enables versioning and object lock on a newly created bucket. On failure it deletes
// the bucket, because the owner might otherwise rely on a lock that is not there.
func (c *request) enableLockOnNewBucket(b bucket.Bucket) error {
	err := c.h.buckets.SetVersioning(c.ctx, b, bucket.Versioned)
	if err == nil {
		err = c.h.buckets.SetObjectLock(c.ctx, b, bucket.ObjectLock{})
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
