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

// ChargedBytes returns the bytes that count against a quota, except that of a place; see ChargesOf.
func (u Usage) ChargedBytes() int64 {
	return u.Bytes + u.UploadBytes + u.Metadata + u.Items.Bytes + u.Items.Metadata
}

// Charges divides the usage of a bucket between its quota and the allowance of its trash.
type Charges struct {
	// HasAllowance is set for a place with a trash whose size is known. Otherwise Trash is 0.
	HasAllowance bool
	Quota, Trash int64 // in bytes
}

// ChargesOf returns the charges of bucket b, whose usage is u.
//
// The trash is charged for only one of the two rows of a current delete marker. A deleted file therefore takes no more
// of the allowance than it took of the quota, and an app can rename all files of a place once, however small they are.
func (u Usage) ChargesOf(b *bucket.Bucket) Charges {
	if !b.Trash || !u.Trash.Known {
		return Charges{Quota: u.ChargedBytes()}
	}
	return Charges{
		HasAllowance: true,
		Quota:        u.ChargedBytes() - u.Trash.Bytes - u.Trash.MarkerCopies,
		Trash:        u.Trash.Bytes,
	}
}

// FetchUsage fetches a bucket's object usage and K2V usage from their replicas in parallel. Unlike Usage, it bypasses
// the cache, so it suits a page that shows the effect of a change that has just been made.
//
// Errors: *quorum.Error.
func (e *Enforcer) FetchUsage(ctx context.Context, b bucket.BucketID) (u Usage, err error) {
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
