package admin

import (
	"context"
	"time"

	"granary/core/service/quota"
	"granary/core/store/bucket"
)

// usageTimeout limits the wait for usage counts from replicas, so that a degraded cluster still reports its
// status.
const usageTimeout = 2 * time.Second

func usageOf(u quota.Usage) *Usage {
	return &Usage{Objects: u.Objects, Versions: u.Versions, Bytes: u.Bytes, Uploads: u.Uploads,
		UploadBytes: u.UploadBytes, Items: u.Items.Count, ItemBytes: u.Items.Bytes,
		MetadataBytes: u.Metadata + u.Items.Metadata, ChargedBytes: u.ChargedBytes()}
}

// describeBucketWithUsage returns the description of a bucket, including its usage.
func (h *Handler) describeBucketWithUsage(ctx context.Context, b bucket.Bucket) Bucket {
	out := h.bucketOf(b)
	if h.Usage == nil {
		return out
	}
	ctx, cancel := h.Env.WithTimeout(ctx, usageTimeout)
	defer cancel()
	u, err := h.Usage.Usage(ctx, b.ID)
	if err != nil {
		out.UsageError = err.Error()
		return out
	}
	out.Usage = usageOf(u)
	return out
}

// totalUsageBucketsMax is the number of buckets up to which the status includes their total usage, which costs a
// quorum read for each.
const totalUsageBucketsMax = 1000

// totalUsage sums the usage of all buckets. Errors are reported in the result so that they do not fail the
// status request.
func (h *Handler) totalUsage(ctx context.Context) *TotalUsage {
	if h.Usage == nil {
		return nil
	}
	if n, err := h.Buckets.CountBuckets(bucket.Set{}); err == nil && n > totalUsageBucketsMax {
		return &TotalUsage{Buckets: n, Error: "there are too many buckets to add up here: see granary usage"}
	}
	all, err := h.Buckets.LocalBuckets()
	if err != nil {
		return &TotalUsage{Error: err.Error()}
	}
	ids := make([]bucket.BucketID, len(all))
	for i, b := range all {
		ids[i] = b.ID
	}
	ctx, cancel := h.Env.WithTimeout(ctx, usageTimeout)
	defer cancel()
	sum, err := quota.SumUsage(ctx, h.Env, ids, h.Usage.Usage)
	if err != nil {
		return &TotalUsage{Buckets: len(all), Error: err.Error()}
	}
	return &TotalUsage{Buckets: len(all), Usage: usageOf(sum)}
}

// setQuota changes the quota limits that are set in the request, and keeps the others.
func (h *Handler) setQuota(r request, in SetQuotaRequest) (Bucket, error) {
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil {
		return Bucket{}, err
	}
	if in.Bytes == nil && in.Objects == nil {
		return Bucket{}, badRequest("no quota specified")
	}
	b.Quota, err = h.Buckets.SetQuota(r.ctx, b, func(q *bucket.Quota) {
		if in.Bytes != nil {
			q.Bytes = *in.Bytes
		}
		if in.Objects != nil {
			q.Objects = *in.Objects
		}
	})
	if err != nil {
		return Bucket{}, err
	}
	return h.describeBucketWithUsage(r.ctx, b), nil
}

func (h *Handler) setKeyQuota(r request, in SetKeyQuotaRequest) (Key, error) {
	id, err := h.resolveKeyID(r.http.PathValue("id"))
	if err != nil {
		return Key{}, err
	}
	k, err := h.Buckets.SetKeyQuota(r.ctx, id, in.Bytes)
	return h.keyOf(k), err
}
