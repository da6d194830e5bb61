package bucketapi

import (
	"net/http"

	"granary/core/api/admin/peer"
	"granary/core/api/admin/route"
	"granary/core/store/bucket"
)

// SetStorageClassRequest is a request to change a bucket's default storage class.
type SetStorageClassRequest struct {
	// Class is an S3 storage class, such as STANDARD or STANDARD_IA.
	Class string `json:"class"`
}

// SetStorageClass serves PUT /v1/buckets/{name}/storage-class.
func (h *Handler) SetStorageClass(r route.Request, in SetStorageClassRequest) (Bucket, error) {
	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) error {
		b.StorageClass = in.Class
		return h.Buckets.SetStorageClass(r.Ctx, *b, in.Class)
	})
}

// RunLifecycle asks the node that is responsible for a bucket to apply its lifecycle rules now.
func (h *Handler) RunLifecycle(r route.Request, b bucket.Bucket, _ route.NoBody) (peer.NodeRef, error) {
	node, err := h.Lifecycle.NodeFor(b.ID)
	if err != nil {
		return peer.NodeRef{}, &route.Error{
			Status:  http.StatusServiceUnavailable,
			Code:    "node_unreachable",
			Message: err.Error(),
		}
	}
	name := node.String()
	if node == h.Env.Self() {
		name = ""
	}
	return peer.AskNamed[peer.NodeRef](r.Ctx, h.Peers, name, peer.Request{Action: peer.ActionRunLifecycle, Job: b.Name})
}
