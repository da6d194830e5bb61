package quota

import (
	"context"

	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/table/merkle"
)

// Usage is the usage of a bucket: its objects and its K2V items.
type Usage struct {
	object.Usage
	Items merkle.Usage
}

// Add returns the usage of two buckets together.
func (u Usage) Add(o Usage) Usage { return Usage{u.Usage.Add(o.Usage), u.Items.Add(o.Items)} }

// ChargedBytes returns the bytes that count against a quota.
func (u Usage) ChargedBytes() int64 {
	return u.Bytes + u.UploadBytes + u.Metadata + u.Items.Bytes + u.Items.Metadata
}

// fetchUsage asks the replicas of the objects and those of the K2V index in parallel.
func (k *Keeper) fetchUsage(ctx context.Context, b bucket.BucketID) (u Usage, err error) {
	err = rt.Each(ctx, k.Env, "fetch usage", 2, 2, func(ctx context.Context, i int) (err error) {
		if i == 0 {
			u.Usage, err = k.Objects.Usage(ctx, b)
		} else {
			u.Items, err = k.Items.Usage(ctx, b)
		}
		return err
	})
	return u, err
}

// ObjectCharge approximates the metadata bytes of a new object or delete marker. In a bucket with versions it
// has two rows: that of its key, and that of its version.
func ObjectCharge(b *bucket.Bucket, k object.Key, headers []object.Header) int64 {
	if b.Versioning == bucket.Unversioned {
		return object.EstimateCharge(k, headers)
	}
	return 2 * object.EstimateCharge(k, headers)
}
