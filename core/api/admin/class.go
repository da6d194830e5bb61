package admin

import (
	"cmp"
	"net/http"

	"granary/core/rt"
	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
)

// SetStorageClassRequest is a request to change a bucket's default storage class.
type SetStorageClassRequest struct {
	// Class is an S3 storage class, such as STANDARD or STANDARD_IA.
	Class string `json:"class"`
}

func (h *Handler) setStorageClass(r request, in SetStorageClassRequest) (Bucket, error) {
	return h.changeBucket(r, func(b *bucket.Bucket) error {
		b.StorageClass = in.Class
		return h.Buckets.SetStorageClass(r.ctx, *b, in.Class)
	})
}

// describeStorageClass fills in a bucket's default storage class, and the code that applies to the coded classes.
func (h *Handler) describeStorageClass(b *bucket.Bucket, out *Bucket) {
	out.StorageClass = cmp.Or(b.StorageClass, lifecycle.ClassStandard)
	out.ErasureCoding = h.CodeEnabled != nil && h.CodeEnabled()
}

// LifecycleRunner applies lifecycle rules on demand. *expiration.Worker implements it.
type LifecycleRunner interface {
	// NodeFor returns the node that applies the rules of a bucket.
	NodeFor(bucket.BucketID) (rt.NodeID, error)
	// RequestScan makes this node apply the rules of the named bucket now.
	RequestScan(name string)
}

// runLifecycle asks the node that is responsible for a bucket to apply its lifecycle rules now.
func (h *Handler) runLifecycle(r request, _ NoBody) (NodeRef, error) {
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil {
		return NodeRef{}, err
	}
	if h.Lifecycle == nil {
		return NodeRef{}, errNoLifecycleJob()
	}
	node, err := h.Lifecycle.NodeFor(b.ID)
	if err != nil {
		return NodeRef{}, &Error{Status: http.StatusServiceUnavailable, Code: "node_unreachable", Message: err.Error()}
	}
	name := node.String()
	if node == h.Env.Self() {
		name = ""
	}
	return askNamedNode[NodeRef](r.ctx, h, name, peerRequest{Action: actionRunLifecycle, Job: b.Name})
}

// requestLifecycleScan starts a scan of the named bucket on this node.
func (h *Handler) requestLifecycleScan(name string) error {
	if h.Lifecycle == nil {
		return errNoLifecycleJob()
	}
	h.Lifecycle.RequestScan(name)
	return nil
}

func errNoLifecycleJob() error { return badRequest("this node does not apply lifecycle rules") }
