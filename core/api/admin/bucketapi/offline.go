package bucketapi

import (
	"time"

	"granary/core/api/admin/route"
	"granary/core/store/bucket"
)

// OfflineReads is a bucket's setting for reads at nodes that are cut off from the cluster.
type OfflineReads struct {
	// MaxAgeSeconds is how long after its last contact with a quorum a node serves the bucket. 0 disables offline
	// reads.
	MaxAgeSeconds int64 `json:"max_age_seconds"`
	// Listings also allows listings.
	Listings bool `json:"listings"`
}

func offlineReadsOf(o bucket.OfflineReads) OfflineReads {
	return OfflineReads{MaxAgeSeconds: int64(o.MaxAge / time.Second), Listings: o.Listings}
}

// SetOfflineReads serves PUT /v1/buckets/{name}/offline-reads.
func (h *Handler) SetOfflineReads(r route.Request, in OfflineReads) (Bucket, error) {
	if in.MaxAgeSeconds < 0 || in.MaxAgeSeconds > int64(bucket.OfflineAgeMax/time.Second) {
		return Bucket{}, route.BadRequest("the maximum age must be between 1 minute and 365 days")
	}
	return h.replaceSetting(r, func(b *bucket.Bucket) error {
		maxAge := time.Duration(in.MaxAgeSeconds) * time.Second
		b.OfflineReads = bucket.OfflineReads{MaxAge: maxAge, Listings: in.Listings}
		return h.Buckets.SetOfflineReads(r.Ctx, *b, b.OfflineReads)
	})
}
