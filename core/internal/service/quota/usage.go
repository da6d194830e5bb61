package quota

import (
	"context"

	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/table/merkle"
)

// Usage is the storage used by a bucket's objects and K2V items.
type Usage struct {
	object.Usage
	Items merkle.Usage
}

// Add returns the sum of u and o.
func (u Usage) Add(o Usage) Usage {
	return Usage{u.Usage.Add(o.Usage), u.Items.Add(o.Items)}
}

// ChargedBytes returns the bytes that count against a quota.
func (u Usage) ChargedBytes() int64 {
	return u.Bytes + u.UploadBytes + u.Metadata + u.Items.Bytes + u.Items.Metadata
}

// fetchUsage fetches a bucket's object usage and K2V usage from their replicas in parallel.
func (e *Enforcer) fetchUsage(ctx context.Context, b bucket.BucketID) (u Usage, err error) {
	err = rt.Each(ctx, e.Env, "fetch usage", 2, 2, func(ctx context.Context, i int) (err error) {
		if i == 0 {
			u.Usage, err = e.Objects.Usage(ctx, b)
		} else {
			u.Items, err = e.Items.Usage(ctx, b)
		}
		return err
	})
	return u, err
}

// ObjectMetadataBytes estimates the metadata bytes that a new object or delete marker counts against a quota.
// In a versioned bucket it has two rows, the object row and the version row.
func ObjectMetadataBytes(b *bucket.Bucket, k object.Key, headers []object.Header) int64 {
	if b.Versioning == bucket.Unversioned {
		return object.EstimateQuotaBytes(k, headers)
	}
	return 2 * object.EstimateQuotaBytes(k, headers)
}
