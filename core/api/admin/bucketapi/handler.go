package bucketapi

import (
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/subject"
	"granary/core/store/bucket"
)

// Handler serves the operations on buckets. Its fields must not change once it is in use. It is safe for
// concurrent use.
type Handler struct {
	*subject.Dependencies
	Access *accessapi.Handler
}

// WithBucket adapts a handler that acts on the bucket which the request's path names.
func WithBucket[In, Out any](handle func(*Handler, route.Request, bucket.Bucket, In) (Out, error)) func(*Handler,
	route.Request, In) (Out, error) {
	return func(h *Handler, r route.Request, in In) (out Out, err error) {
		b, err := h.Buckets.ByName(r.Ctx, r.HTTP.PathValue("name"))
		if err != nil {
			return out, err
		}
		return handle(h, r, b, in)
	}
}
