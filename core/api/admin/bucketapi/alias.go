package bucketapi

import (
	"granary/core/api/admin/route"
	"granary/core/store/bucket"
)

// AliasRequest is a request to add or remove a further name of a bucket.
type AliasRequest struct {
	Alias string `json:"alias"`
}

// AddAlias serves POST /v1/buckets/{name}/aliases.
func (h *Handler) AddAlias(r route.Request, b bucket.Bucket, in AliasRequest) (Bucket, error) {
	err := h.Buckets.Names().AddAlias(r.Ctx, b, in.Alias)
	return h.bucketOf(b), err
}

// RemoveAlias serves POST /v1/buckets/{name}/aliases/remove.
func (h *Handler) RemoveAlias(r route.Request, b bucket.Bucket, in AliasRequest) (Bucket, error) {
	err := h.Buckets.Names().RemoveAlias(r.Ctx, b, in.Alias)
	return h.bucketOf(b), err
}
