package bucketapi

import (
	"slices"

	"granary/core/api/admin/route"
	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// TrashDaysOf returns the number of days for which a bucket's trash keeps files, or 0 if it has none.
func TrashDaysOf(b *bucket.Bucket) int {
	if b.Trash {
		return lifecycle.TrashDays
	}
	return 0
}

// SetTrashRequest is a request to enable or disable the trash of a place.
type SetTrashRequest struct {
	// Enabled is required. Enabling the trash also enables versioning, and expires the versions that have been
	// noncurrent for more than 30 days. Disabling it keeps versioning and all versions.
	Enabled *bool `json:"enabled"`
}

// SetTrash serves PUT /v1/buckets/{name}/trash.
func (h *Handler) SetTrash(r route.Request, in SetTrashRequest) (Bucket, error) {
	if in.Enabled == nil {
		return Bucket{}, route.BadRequest("specify enabled: true or false")
	}
	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) (err error) {
		*b, err = h.Buckets.SetTrash(r.Ctx, *b, *in.Enabled)
		return err
	})
}

// SetTrashEmptierRequest is a request to grant or revoke the permission to empty the trash of a place. It takes
// effect only for people who may also delete files there.
type SetTrashEmptierRequest struct {
	ID      string `json:"id"` // user/NAME or group/NAME
	Allowed bool   `json:"allowed"`
}

// SetTrashEmptier serves POST /v1/buckets/{name}/trash/emptiers.
func (h *Handler) SetTrashEmptier(r route.Request, in SetTrashEmptierRequest) (Bucket, error) {
	id := identity.KeyID(in.ID)
	if id.Kind() != identity.KindUser && id.Kind() != identity.KindGroup {
		return Bucket{}, route.BadRequest("id=%.80q: want user/NAME or group/NAME", in.ID)
	}
	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) (err error) {
		switch {
		case in.Allowed && !b.Trash:
			return route.BadRequest("bucket %s has no trash", b.Name)
		case in.Allowed:
			if _, err := h.Keys.Key(r.Ctx, id); err != nil {
				return err
			}
		case !slices.ContainsFunc(b.Grants, func(g bucket.Grant) bool { return g.Key == id && g.EmptyTrash }):
			return errNoSuchRule(b, "permission for %.80s to empty the trash", in.ID)
		}
		*b, err = h.Buckets.ChangeGrant(r.Ctx, b.Name, id, func(g *bucket.Grant) { g.EmptyTrash = in.Allowed })
		return err
	})
}
