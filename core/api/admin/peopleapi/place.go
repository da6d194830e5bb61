package peopleapi

import (
	"context"

	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/route"
	"granary/core/rt"
	"granary/core/service/quota"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// myUsageConcurrency is the number of a person's quotas whose usage is fetched in parallel.
const myUsageConcurrency = 8

// Place is a bucket with a quota, in which a user or group can read and write, but cannot change settings.
type Place struct {
	Owner string `json:"owner"` // user/NAME or group/NAME
	// Bucket is the name of the bucket. In a request, it defaults to a name that is derived from the owner's.
	Bucket string `json:"bucket,omitempty"`
	// QuotaBytes is the size limit. If a request omits it, an existing place keeps its quota, and a new one gets the
	// quota of its user, or else the default quota.
	QuotaBytes int64 `json:"quota_bytes,omitempty"`
	// TrashDays is set only in responses, and only if the place has a trash, as every new place does.
	TrashDays int `json:"trash_days,omitempty"`
}

// DefaultQuota is the quota that new users and places get.
type DefaultQuota struct {
	QuotaBytes int64 `json:"quota_bytes"` // 0 means none
}

// MyUsage is the usage of one quota of the person who has signed in.
type MyUsage struct {
	Owner string `json:"owner"` // the person, or the group of a shared place
	// Bucket is the name of a place. It is absent in the entry for all other buckets that the person owns.
	Bucket     string `json:"bucket,omitempty"`
	Bytes      int64  `json:"bytes"`                 // the size that counts toward the quota
	QuotaBytes int64  `json:"quota_bytes,omitempty"` // absent if an operator has removed the limit
	// TrashDays is absent unless the place has a trash.
	TrashDays int `json:"trash_days,omitempty"`
	// TrashBytes is the size that counts toward the allowance of the trash, which equals the quota. If it is absent,
	// the trash counts toward Bytes.
	TrashBytes *int64 `json:"trash_bytes,omitempty"`
}

func placeOf(b bucket.Bucket) Place {
	return Place{
		Owner:      string(b.Owner),
		Bucket:     b.Name,
		QuotaBytes: b.Quota.Bytes,
		TrashDays:  bucketapi.TrashDaysOf(&b),
	}
}

// CreatePlace serves POST /v1/places.
func (h *Handler) CreatePlace(r route.Request, in Place) (Place, error) {
	if in.TrashDays != 0 {
		return Place{}, route.BadRequest("trash_days cannot be chosen")
	}
	owner := identity.KeyID(in.Owner)
	b, err := h.Buckets.CreatePlace(r.Ctx, in.Bucket, owner, in.QuotaBytes)
	return placeOf(b), err
}

// GetDefaultQuota serves GET /v1/default-quota.
func (h *Handler) GetDefaultQuota(route.Request, route.NoBody) (DefaultQuota, error) {
	bytes, err := h.Buckets.Cluster().DefaultQuota()
	return DefaultQuota{bytes}, err
}

// SetDefaultQuota serves PUT /v1/default-quota.
func (h *Handler) SetDefaultQuota(r route.Request, in DefaultQuota) (DefaultQuota, error) {
	return in, h.Buckets.Cluster().SetDefaultQuota(r.Ctx, in.QuotaBytes)
}

// ListMyUsage serves GET /v1/my/usage.
func (h *Handler) ListMyUsage(r route.Request, c *identity.Caller, _ route.NoBody) (out []MyUsage, err error) {
	owners := []identity.KeyID{c.Principal.ID}
	for _, g := range c.Groups {
		owners = append(owners, g.ID)
	}

	var places []bucket.Bucket // those of the first entries of out
	for _, owner := range owners {
		found, err := h.Buckets.Places(owner)
		if err != nil {
			return nil, err
		}
		for _, b := range found {
			out = append(out, MyUsage{
				Owner:      string(owner),
				Bucket:     b.Name,
				QuotaBytes: b.Quota.Bytes,
				TrashDays:  bucketapi.TrashDaysOf(&b),
			})
			places = append(places, b)
		}
	}

	limit, owned, err := h.Buckets.KeyQuota(c.Principal.ID)
	if err != nil {
		return nil, err
	}
	if len(owned) > 0 {
		out = append(out, MyUsage{Owner: string(c.Principal.ID), QuotaBytes: limit.Bytes})
	}

	return out, rt.Each(r.Ctx, h.Env, "usage of a person", myUsageConcurrency, len(out),
		func(ctx context.Context, i int) error {
			if i < len(places) {
				usage, err := h.Usage.FetchUsage(ctx, places[i].ID)
				out[i].Bytes, out[i].TrashBytes = bucketapi.ChargesOf(usage, &places[i])
				return err
			}
			usage, err := quota.SumUsage(ctx, h.Env, owned, h.Usage.Usage)
			out[i].Bytes = usage.ChargedBytes()
			return err
		})
}
