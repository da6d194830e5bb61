package s3

import (
	"context"
	"errors"
	"fmt"

	"granary/core/rt"
	"granary/core/service/quota"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// admit refuses content that a quota does not allow. Replaces is as in quota.Write. What is admitted counts
// until the request ends, or asks again.
func (c *call) admit(replaces object.Key, objects, bytes int64) error {
	if c.h.quotas == nil {
		return nil
	}
	c.written()
	done, err := c.h.quotas.Admit(c.ctx, quota.Write{Bucket: &c.bucket, Replaces: replaces,
		Size: quota.Size{Objects: objects, Bytes: bytes}})
	if err == nil {
		c.admitted = done
	}
	return err
}

// written ends what admit began.
func (c *call) written() {
	if c.admitted != nil {
		c.admitted()
	}
	c.admitted = nil
}

// admitObject is admit for an object of the request's key.
func (c *call) admitObject(headers []object.Header, size int64) error {
	return c.admit(c.key, 1, size+quota.ObjectCharge(&c.bucket, c.key, headers))
}

// admitPart is admit for a part of an upload.
func (c *call) admitPart(size int64) error { return c.admit("", 0, size+object.PartCharge(c.key)) }

// admitTags is admit for new tags of an object. Tags that are no longer than the present ones always fit.
func (c *call) admitTags(tags string) error {
	charge := func(tags string) int64 {
		return quota.ObjectCharge(&c.bucket, c.key, object.WithTagging(nil, tags))
	}
	if tags == "" {
		return nil
	}
	err := c.admit("", 0, charge(tags)-charge(""))
	if !errors.Is(err, quota.ErrExceeded) {
		return err
	}
	info, err := c.h.objects.Head(c.ctx, c.bucket.ID, c.key, c.version)
	if err != nil {
		return err
	}
	return c.admit("", 0, max(0, charge(tags)-charge(object.TaggingOf(info.Headers))))
}

// admitMarker asks the quotas if a deletion adds a delete marker. The marker counts until done is called.
func (c *call) admitMarker(ctx context.Context, key object.Key, version string) (done func(), err error) {
	if c.h.quotas == nil || version != "" || c.bucket.Versioning == bucket.Unversioned {
		return func() {}, nil
	}
	w := quota.Write{Bucket: &c.bucket, Size: quota.Size{Bytes: quota.ObjectCharge(&c.bucket, key, nil)}}
	if c.bucket.Versioning == bucket.Suspended { // the marker replaces the null version
		w.Replaces = key
	}
	done, err = c.h.quotas.Admit(ctx, w)
	if errors.Is(err, quota.ErrExceeded) {
		err = fmt.Errorf("%w for a delete marker; to free space, delete versions by their ids", err)
	}
	return done, err
}

// admitMarkers is admitMarker for the objects of a DeleteObjects that have not failed yet. It records each
// denial in results.
func (c *call) admitMarkers(list *deleteList, results []deletion) (done func()) {
	if c.bucket.Versioning == bucket.Unversioned {
		return func() {}
	}
	admitted := make([]func(), len(results))
	_ = rt.Each(c.ctx, c.h.env, "admit delete marker", matchTasks, len(results),
		func(ctx context.Context, i int) error {
			if results[i].failure != nil {
				return nil
			}
			var err error
			o := list.objects[i]
			if admitted[i], err = c.admitMarker(ctx, object.Key(o.key), o.version); err != nil {
				admitted[i], results[i].failure = nil, classify(err, false)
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

// admitCopy has a copy ask the quotas, by calling admit with its size, once the source is found.
func (c *call) admitCopy(src *object.CopySource, admit func(size int64) error) {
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
