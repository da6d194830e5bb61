package request

import (
	"context"
	"net/http"
	"strings"
	"time"

	"granary/core/api/intake"
	"granary/core/api/s3/internal/operation"
	"granary/core/lib/timing"
	"granary/core/rt"
	"granary/core/s3/auth"
	s3client "granary/core/s3/client"
	"granary/core/s3/ssec"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// Request is a parsed S3 request. The endpoint fills in its fields in the order of their groups, and handlers only
// read them. It is owned by the task that serves it.
type Request struct {
	// The node that serves the request.
	Env       rt.Env
	Domains   []string             // the base domains of virtual-hosted-style requests
	Documents *intake.MemoryBudget // for request and response documents
	Hashes    *HashPool            // for large uploads; may be nil

	HTTP *http.Request
	// Context identifies the client for rate limits. While a handler runs, it is canceled if the request's access is
	// revoked.
	Context context.Context
	ID      string
	Start   time.Duration  // the monotonic time of arrival
	Timing  *timing.Record // nil without a tracer
	Path    string         // escaped, as in the request line
	Query   string         // raw, without '?'

	// Set by ParseTarget. ReadForm replaces Headers and Key.
	Params     Params
	Headers    http.Header // includes the headers that a presigned URL carries as parameters
	hoisted    bool        // some of Headers came from the query
	Level      operation.Level
	BucketName string // as the client has given it, so possibly an alias
	Key        object.Key
	Offline    *bucket.OfflineRead // nil unless the node is cut off, and serves the request from its own copy

	// Set by SelectOperation.
	Op     *operation.Operation
	OpName string // for logs and metrics; also set for requests without an implemented operation

	// Set by authentication.
	Form      *Form // PostObject only
	Signature auth.Verified
	Signer    identity.Signer // the row that the request names, whether or not its signature is valid

	// Parsed before authorization, which depends on them.
	ACLGrants []ACLGrant   // the entries in x-amz-grant-* headers
	OtherKeys []object.Key // keys that the request may write instead of Key

	// ResolvedBucket is the own name of the bucket, once authorization has found it.
	ResolvedBucket string

	// Parsed once the operation is authorized.
	Version          string    // empty for the current version
	SSEC, SourceSSEC *ssec.Key // the SSE-C keys of the object and of the copy source
	Condition        object.Condition
	Modified         int64  // an explicit modification date in Unix seconds, or 0
	ImportMark       string // the value of importstate.HeaderMark to store, or ""

	body     *Body              // nil unless the body is read
	buffered *intake.BodyReader // holds the memory reservation of a body that was read into memory
}

// NewSubrequest returns a request for another operation in the same bucket, which inherits the verified signature
// and the connection of r.
func (r *Request) NewSubrequest(ctx context.Context, op *operation.Operation, key object.Key,
	headers http.Header) *Request {
	return &Request{
		Env:        r.Env,
		Domains:    r.Domains,
		Documents:  r.Documents,
		HTTP:       r.HTTP,
		Context:    ctx,
		ID:         r.ID,
		Start:      r.Start,
		Headers:    headers,
		Level:      op.Level,
		BucketName: r.BucketName,
		Key:        key,
		Op:         op,
		OpName:     op.Name,
		Signature:  r.Signature,
		Signer:     r.Signer,
	}
}

// SignedParts returns the parts of the request that the signature covers.
func (r *Request) SignedParts() auth.Request {
	parts := auth.NewRequest(r.HTTP, r.Path, r.Query)
	parts.HostBucket = r.VirtualHostBucket()
	return parts
}

// IsAnonymous reports whether the request is unsigned.
func (r *Request) IsAnonymous() bool { return r.Signature.Mechanism == auth.Anonymous }

// RequestsGovernanceBypass reports whether the request sets x-amz-bypass-governance-retention.
func (r *Request) RequestsGovernanceBypass() bool {
	return strings.EqualFold(r.Headers.Get("X-Amz-Bypass-Governance-Retention"), "true")
}

// ReplacesTags reports whether a copy takes its tags from the request instead of the source.
func (r *Request) ReplacesTags() bool { return r.Headers.Get("X-Amz-Tagging-Directive") == "REPLACE" }

// BypassesReadThrough reports whether the request asks to ignore the imports of its bucket, as importers do.
func (r *Request) BypassesReadThrough() bool {
	return r.Headers.Get(s3client.HeaderReadThrough) == "off"
}
