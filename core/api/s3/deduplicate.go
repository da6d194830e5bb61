package s3

import (
	"context"

	"granary/core/s3/auth"
	"granary/core/s3/policy"
	"granary/core/store/object"
)

// uploadContext returns the context for storing the request's content. It enables deduplication if the caller may
// read the whole bucket, since the time saved then reveals nothing new. The holder of a presigned URL never
// qualifies, whatever the signing key may do.
func (c *request) uploadContext(ctx context.Context) context.Context {
	if c.verified.Mechanism == auth.ByHeader &&
		c.caller.CanReadEverything(&c.bucket, policy.Request{Peer: clientAddr(c.http), TLS: c.http.TLS != nil}) {
		return object.WithDeduplication(ctx)
	}
	return ctx
}
