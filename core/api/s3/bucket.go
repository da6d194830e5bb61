package s3

import (
	"errors"
	"net/http"
	"strings"

	"granary/core/cluster/quorum"
	"granary/core/lib/limit"
	"granary/core/store/bucket"
)

// listBuckets answers ListBuckets: the buckets in which the signer has a grant.
func (c *call) listBuckets() error {
	all, err := c.h.buckets.Visible(c.ctx, c.signer.ID)
	if err != nil {
		return err
	}
	most, err := c.number("max-buckets", bucketsPageMax, bucketsPageMax)
	if err != nil {
		return err
	}
	if most == 0 {
		return invalidArgument("max-buckets", "0", "Give 1 to 10000.")
	}
	prefix, after := c.params.get("prefix"), c.params.get("continuation-token")
	page, next := c.bucketPage(all, prefix, after, int(most))
	return c.document(func(d *doc) {
		d.begin("ListAllMyBucketsResult")
		d.owner("Owner", string(c.signer.ID))
		d.open("Buckets")
		for _, b := range page {
			d.open("Bucket")
			d.text("Name", b.Name)
			d.time("CreationDate", b.Created)
			d.text("BucketRegion", c.h.region)
			d.close("Bucket")
		}
		d.close("Buckets")
		d.some("Prefix", prefix)
		d.some("ContinuationToken", next)
		d.close("ListAllMyBucketsResult")
	})
}

// bucketPage returns up to most buckets after a name, and the name to go on after if there are more.
func (c *call) bucketPage(all []bucket.Bucket, prefix, after string, most int) (page []bucket.Bucket,
	next string) {
	if region := c.params.get("bucket-region"); region != "" && region != c.h.region {
		return nil, ""
	}
	for _, b := range all {
		if b.Name <= after || !strings.HasPrefix(b.Name, prefix) {
			continue
		}
		if len(page) == most {
			return page, page[most-1].Name
		}
		page = append(page, b)
	}
	return page, ""
}

// mayOwnAnother refuses the creation of a bucket if the signer owns as many as it may. It may be
// creating others at this node.
func (c *call) mayOwnAnother(others int) error {
	if c.h.bucketsMax == 0 {
		return nil
	}
	all, err := c.h.buckets.Visible(c.ctx, c.signer.ID)
	if err != nil {
		return err
	}
	own := 0
	for _, b := range all {
		if b.Owner != c.signer.ID {
			continue
		}
		if own++; b.Name == c.bucketName {
			return nil // it exists, which the client is told
		}
	}
	if own >= c.h.bucketsMax {
		return refuse("TooManyBuckets", "")
	}
	if own+others >= c.h.bucketsMax {
		return refuse("SlowDown", "This key is creating its last buckets: try again when that has ended.")
	}
	return nil
}

// firstRegion is the region in which the owner may create a bucket again, for old clients.
const firstRegion = "us-east-1"

// createBucket answers CreateBucket.
func (c *call) createBucket() error {
	b, err := c.readDocument(createMax, digestsChecked)
	if err != nil {
		return err
	}
	region, err := parseCreate(b)
	if err != nil {
		return err
	}
	if region != "" && region != c.h.region {
		return refuse("InvalidLocationConstraint", "This endpoint's region is "+c.h.region+".").
			with("LocationConstraint", printable(region))
	}
	owner := limit.Client{Credential: string(c.signer.ID)}
	c.h.creating.TryAcquire(owner)
	defer c.h.creating.Release(owner, 1)
	if err := c.mayOwnAnother(int(c.h.creating.Held(owner) - 1)); err != nil {
		return err
	}
	value := c.fields.Get("X-Amz-Bucket-Object-Lock-Enabled")
	lock := strings.EqualFold(value, "true")
	if value != "" && !lock && !strings.EqualFold(value, "false") {
		return invalidArgument("x-amz-bucket-object-lock-enabled", printable(value), "Give true or false.")
	}
	if lock {
		if err := c.requireLockRight(); err != nil {
			return err
		}
	}
	made, err := c.h.buckets.Create(c.ctx, c.bucketName, c.signer.ID)
	if err == nil && lock {
		err = c.lockNew(made)
	}
	if err != nil && (lock || c.h.region != firstRegion || !errors.Is(err, bucket.ErrBucketOwned)) {
		return err
	}
	c.set("Location", "/"+c.bucketName)
	return c.empty(http.StatusOK)
}

// lockNew enables the object lock of a bucket that was just created. If that fails, the bucket must not stay
// without: its owner might trust it.
func (c *call) lockNew(b bucket.Bucket) error {
	err := c.h.buckets.SetVersioning(c.ctx, b, bucket.Versioned)
	if err == nil {
		err = c.h.buckets.SetObjectLock(c.ctx, b, bucket.ObjectLock{})
	}
	if err != nil {
		err = errors.Join(err, quorum.Incomplete("bucket "+b.Name, c.h.buckets.Delete(c.ctx, b)))
	}
	return err
}

// headBucket answers HeadBucket.
func (c *call) headBucket() error {
	c.set("X-Amz-Bucket-Region", c.h.region)
	return c.empty(http.StatusOK)
}

// deleteBucket answers DeleteBucket.
func (c *call) deleteBucket() error {
	if err := c.h.buckets.Delete(c.ctx, c.bucket); err != nil {
		return err
	}
	return c.empty(http.StatusNoContent)
}

// bucketLocation answers GetBucketLocation; the answer for us-east-1 is empty.
func (c *call) bucketLocation() error {
	return c.document(func(d *doc) {
		d.begin("LocationConstraint")
		if c.h.region != firstRegion {
			d.b = appendText(d.b, c.h.region)
		}
		d.close("LocationConstraint")
	})
}
