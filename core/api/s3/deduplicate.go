package s3

import (
	"granary/core/s3/auth"
	"granary/core/s3/policy"
)

// mayDeduplicate reports whether the request's content may be deduplicated. That requires a caller who may read the
// whole bucket, since the time saved then reveals nothing new. The holder of a presigned URL never qualifies,
// whatever the signing key may do.
func (c *request) mayDeduplicate() bool {
	return c.verified.Mechanism == auth.ByHeader &&
		c.bucket.IsFullyReadableBy(c.caller, policy.Request{Peer: clientAddr(c.http), TLS: c.http.TLS != nil})
}
