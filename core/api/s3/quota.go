package s3

import (
	"context"
	"errors"
	"fmt"

	"granary/core/rt"
	"granary/core/service/quota"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/table"
)

// reserveQuota checks a write against the quotas and reserves its size. replaces is the key that the write
// may overwrite, or empty. The reservation lasts until the request ends or reserves again.
func (c *request) reserveQuota(replaces object.Key, objects, bytes int64) error {
	if c.h.quotas == nil {
		return nil
	}
	c.releaseQuotaReservation()
	done, err := c.h.quotas.Admit(c.ctx, quota.WriteRequest{Bucket: &c.bucket, Replaces: replaces,
		Size: quota.Size{Objects: objects, Bytes: bytes}})
	if err == nil {
		c.releaseQuota = done
	}
	return err
}

// releaseQuotaReservation releases the request's quota reservation, if any.
func (c *request) releaseQuotaReservation() {
	if c.releaseQuota != nil {
		c.releaseQuota()
	}
	c.releaseQuota = nil
}

// reserveObjectQuota reserves quota for writing an object at the request's key.
func (c *request) reserveObjectQuota(headers []object.Header, size int64) error {
	return c.reserveQuota(c.key, 1, size+quota.ObjectMetadataBytes(&c.bucket, c.key, headers))
}

// reservePartQuota reserves quota for a part of a multipart upload.
func (c *request) reservePartQuota(size int64) error {
	return c.reserveQuota("", 0, size+object.PartQuotaBytes(c.key))
}

// reserveTagQuota reserves quota for an object's new tags. Tags that are no longer than the current tags are always
// admitted.
func (c *request) reserveTagQuota(tags string) error {
	charge := func(tags string) int64 {
		return quota.ObjectMetadataBytes(&c.bucket, c.key, object.WithTagging(nil, tags))
	}
	if tags == "" {
		return nil
	}
	err := c.reserveQuota("", 0, charge(tags)-charge(""))
	if !errors.Is(err, quota.ErrExceeded) {
		return err
	}
	info, err := c.objects.Head(c.ctx, c.bucket.ID, c.key, c.version)
	if err != nil {
		return err
	}
	return c.reserveQuota("", 0, max(0, charge(tags)-charge(object.TaggingOf(info.Headers))))
}

// reserveDeleteMarkerQuota reserves quota for the delete marker that a deletion adds, if any. The reservation
// lasts until done is called. The marker of an existing object may exceed the quota, which adds at most one
// marker to each version that the quota has admitted.
func (c *request) reserveDeleteMarkerQuota(ctx context.Context, key object.Key, version string) (done func(),
	err error) {
	if c.h.quotas == nil || version != "" || c.bucket.Versioning == bucket.Unversioned {
		return func() {}, nil
	}
	w := quota.WriteRequest{Bucket: &c.bucket, Size: quota.Size{Bytes: quota.ObjectMetadataBytes(&c.bucket, key, nil)}}
	done, refusal := c.h.quotas.Admit(ctx, w)
	if refusal == nil {
		return done, nil
	}
	_, err = c.objects.WithOptions(table.ReadOptions{Consistency: table.ReadAfterWrite}).Head(ctx, c.bucket.ID, key, "")
	if !errors.Is(err, object.ErrNoSuchKey) {
		return func() {}, err
	}
	if errors.Is(refusal, quota.ErrExceeded) {
		refusal = fmt.Errorf("%w for a delete marker; to free up space, delete versions by their IDs", refusal)
	}
	return nil, refusal
}

// reserveDeleteMarkerQuotas calls reserveDeleteMarkerQuota for each object of a DeleteObjects request that
// has not already failed, and
// records denials in results.
func (c *request) reserveDeleteMarkerQuotas(list *deleteObjectsRequest, results []deleteResult) (done func()) {
	if c.bucket.Versioning == bucket.Unversioned {
		return func() {}
	}
	admitted := make([]func(), len(results))
	_ = rt.Each(c.ctx, c.h.env, "admit delete marker", deleteConcurrency, len(results),
		func(ctx context.Context, i int) error {
			if results[i].failure != nil {
				return nil
			}
			var err error
			o := list.objects[i]
			if admitted[i], err = c.reserveDeleteMarkerQuota(ctx, object.Key(o.key), o.version); err != nil {
				admitted[i], results[i].failure = nil, toAPIError(err, false)
			}
			return nil
		})
	return func() {
		for _, done := range admitted {
			if done != nil {
				done()
			}
		}
	}
}

// reserveQuotaWhenSourceFound wraps src.Check so that admit, which reserves quota, is called with the size of
// the copy once its source object has been found.
func (c *request) reserveQuotaWhenSourceFound(src *object.CopySource, admit func(size int64) error) {
	check := src.Check
	src.Check = func(info object.Info) error {
		if err := check(info); err != nil {
			return err
		}
		size := info.Size
		if src.End > 0 {
			size = src.End - src.Start
		}
		return admit(size)
	}
}
