package bucketapi

import (
	"cmp"
	"context"
	"time"

	"granary/core/api/admin/route"
	"granary/core/service/quota"
	"granary/core/store/bucket"
)

// UsageTimeout limits the wait for usage counts from replicas, so that a degraded cluster still reports its
// status.
const UsageTimeout = 2 * time.Second

// UsageOf converts the usage of one or more buckets to its form in the API.
func UsageOf(u quota.Usage) *Usage {
	return &Usage{
		Objects:       u.Objects,
		Versions:      u.Versions,
		Bytes:         u.Bytes,
		Uploads:       u.Uploads,
		UploadBytes:   u.UploadBytes,
		Items:         u.Items.Count,
		ItemBytes:     u.Items.Bytes,
		MetadataBytes: u.Metadata + u.Items.Metadata,
		ChargedBytes:  u.ChargedBytes(),

		OldVersionBytes: u.Trash.Bytes,
	}
}

// DescribeBucketWithUsage returns the description of a bucket, including its usage.
func (h *Handler) DescribeBucketWithUsage(ctx context.Context, b bucket.Bucket) Bucket {
	out := h.bucketOf(b)
	ctx, cancel := h.Peers.WithTimeout(ctx, UsageTimeout)
	defer cancel()
	u, err := h.Usage.Usage(ctx, b.ID)
	if err != nil {
		out.UsageError = err.Error()
		return out
	}
	out.Usage = UsageOf(u)
	out.Usage.ChargedBytes, out.Usage.TrashBytes = ChargesOf(u, &b)
	return out
}

// ChargesOf returns the bytes of a bucket that count toward its quota, and toward the allowance of its trash. The
// latter is nil if the bucket has no such allowance.
func ChargesOf(u quota.Usage, b *bucket.Bucket) (charged int64, trash *int64) {
	c := u.ChargesOf(b)
	if !c.HasAllowance {
		return c.Quota, nil
	}
	return c.Quota, &c.Trash
}

// SetQuota changes the quota limits that are set in the request, and keeps the others.
func (h *Handler) SetQuota(r route.Request, b bucket.Bucket, in SetQuotaRequest) (Bucket, error) {
	if in.Bytes == nil && in.Objects == nil {
		return Bucket{}, route.BadRequest("no quota specified")
	}

	var err error
	b.Quota, err = h.Buckets.SetQuota(r.Ctx, b, func(q *bucket.Quota) {
		q.Bytes = *cmp.Or(in.Bytes, &q.Bytes)
		q.Objects = *cmp.Or(in.Objects, &q.Objects)
	})
	if err != nil {
		return Bucket{}, err
	}
	return h.DescribeBucketWithUsage(r.Ctx, b), nil
}

// Usage is the logical usage of a bucket: objects and bytes as clients see them.
type Usage struct {
	Objects     int64 `json:"objects"`
	Versions    int64 `json:"versions"`     // includes delete markers; 0 in unversioned buckets
	Bytes       int64 `json:"bytes"`        // includes all versions
	Uploads     int64 `json:"uploads"`      // multipart uploads in progress
	UploadBytes int64 `json:"upload_bytes"` // size of the uploaded parts
	Items       int64 `json:"items"`        // number of K2V items
	ItemBytes   int64 `json:"item_bytes"`   // size of the K2V values
	// MetadataBytes is the amount that quotas charge for the metadata rows of objects, uploads and items.
	MetadataBytes int64 `json:"metadata_bytes"`
	// ChargedBytes is the sum of the byte counts above, without the trash if TrashBytes is present. Quotas apply to
	// this value.
	ChargedBytes int64 `json:"charged_bytes"`
	// TrashBytes is the size of a place's old versions and delete markers, with their metadata. It is present if the
	// trash has an allowance of its own, which is as large as the quota.
	TrashBytes *int64 `json:"trash_bytes,omitempty"`
	// OldVersionBytes is the part of Bytes and MetadataBytes that noncurrent versions and delete markers take. It is
	// absent from the totals of several buckets.
	OldVersionBytes int64 `json:"old_version_bytes,omitempty"`
}

// Quota limits the bytes and objects in a bucket. 0 means no limit.
type Quota struct {
	Bytes   int64 `json:"quota_bytes,omitempty"`
	Objects int64 `json:"quota_objects,omitempty"`
}

// SetQuotaRequest is a request to change a bucket's quota. Absent limits stay unchanged, and 0 removes a limit.
type SetQuotaRequest struct {
	Bytes   *int64 `json:"quota_bytes,omitempty"`
	Objects *int64 `json:"quota_objects,omitempty"`
}
