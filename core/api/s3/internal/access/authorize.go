package access

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"sync/atomic"

	"granary/core/api/s3/internal/backend"
	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/core/s3/cors"
	"granary/core/s3/website"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
	"granary/core/store/table"
)

// Authorization is the permission of one request to run its operation. Only Gate.Authorize creates a usable one.
type Authorization struct {
	Caller *identity.Caller // nil if the request is anonymous
	// Bucket is the request's bucket. For ListBuckets and CreateBucket, it has only the requested name.
	Bucket bucket.Bucket
	// Objects is the object store at the request's consistency level.
	Objects backend.Objects
	// Tags holds the object's tags and ACL, as far as the decision has depended on them.
	Tags *ObjectTags

	gate          *Gate
	request       *request.Request
	response      *response.Writer
	handler       Handler     // nil until the request is authorized
	uploadHeaders http.Header // see policy.Request.UploadHeaders
	required      atomic.Pointer[requiredAction]
}

// Authorize checks that who, the result of Authenticate, may perform the request's operation. Every handler runs
// under an Authorization from this method, even for a subrequest.
func (g *Gate) Authorize(w *response.Writer, r *request.Request, who *identity.Caller) (*Authorization, error) {
	handler := g.routes.findHandler(r, who)
	a := g.newUnauthorized(w, r, who)
	if err := a.authorizeBucket(); err != nil {
		return nil, err
	}
	a.handler = handler
	return a, nil
}

// newUnauthorized returns the state that decisions about a request need. It has no handler to run.
func (g *Gate) newUnauthorized(w *response.Writer, r *request.Request, who *identity.Caller) *Authorization {
	a := &Authorization{Caller: who, Objects: g.config.Objects, gate: g, request: r, response: w}
	if r.Offline != nil {
		a.Objects = a.Objects.WithOptions(table.ReadOptions{Consistency: table.Eventual, Offline: true})
	}
	return a
}

// Run calls the request's handler, and cancels it if the request's access is revoked.
func (a *Authorization) Run() error {
	// The response to a write is kept, so that its client can learn the outcome.
	writes := a.request.Op.Writes()
	return a.runRevocable(a.stillAllowed, a.response.AbortFunc(writes), CallHandler)
}

// runRevocable calls run with the request's context replaced by one that is canceled once allowed returns false.
func (a *Authorization) runRevocable(allowed func(*identity.Caller, *bucket.Bucket) bool, abort func(),
	run Handler) error {
	r, outer := a.request, a.request.Context
	defer func() { r.Context = outer }()

	use := bucket.RequestAuthorization{
		Caller:  a.Caller,
		Bucket:  a.Bucket,
		Writes:  r.Op.Writes(),
		Allowed: allowed,
		Abort:   abort,
	}
	return a.RunWhileAllowed(use, func(ctx context.Context) error {
		r.Context = ctx
		return run(a.response, r, a)
	})
}

// CallHandler is a Handler that calls the handler which was selected when a was authorized.
func CallHandler(w *response.Writer, r *request.Request, a *Authorization) error {
	if a.handler == nil || r != a.request {
		rt.Break("s3: a handler was called without an authorization for its request")
	}
	return a.gate.config.Intercept(w, r, a, a.handler)
}

// RunWhileAllowed calls work with a context that is canceled if the access that use describes is revoked.
func (a *Authorization) RunWhileAllowed(use bucket.RequestAuthorization, work func(context.Context) error) error {
	return a.gate.bucketsFor(a.request).RunRevocable(a.request.Context, use, work)
}

// FindOtherBucket looks up a second bucket that the request names. The caller must check its own action there.
func (a *Authorization) FindOtherBucket(name string) (bucket.Bucket, error) {
	return a.gate.bucketsFor(a.request).Resolve(a.request.Context, name)
}

// authorizeBucket looks up the request's bucket, authorizes the request, and applies the bucket's versioning
// and consistency settings.
func (a *Authorization) authorizeBucket() error {
	r := a.request
	if r.Op.Action.GrantedBy() == 0 {
		return a.authorizeWithoutBucket()
	}
	b, err := a.findBucket()
	if err != nil {
		return err
	}
	r.ResolvedBucket = b.Name

	// the copy keeps the source's tags, so the policy must not see the tagging header
	if r.Op == operation.CopyObject && !r.ReplacesTags() {
		r.Headers = maps.Clone(r.Headers)
		delete(r.Headers, object.HeaderTagging)
	}

	if err := a.loadUploadHeaders(&b); err != nil {
		return err
	}
	a.Tags = a.LazyTags(&b, r.Key, NormalizeVersion(&b, r.Params.Get("versionId")))
	if err := a.checkBucketAccess(a.Caller, &b, a.Tags); err != nil {
		return err
	}
	if err := a.CheckExpectedOwner(b, "X-Amz-Expected-Bucket-Owner"); err != nil {
		return err
	}

	a.Bucket = b
	if b.Name != r.BucketName && !r.IsAnonymous() {
		a.response.SetHeader(s3client.HeaderAliasOf, b.Name)
	}
	if !cors.HasOrigin(r.HTTP.Header) { // for cross-origin requests, the endpoint has already done this
		b.CORS.SetResponseHeaders(a.response.HTTP.Header(), r.HTTP.Header, r.HTTP.Method)
	}

	if err := a.authorizeReadThroughBypass(); err != nil {
		return err
	}
	if err := a.parseVersionID(); err != nil {
		return err
	}
	return a.setConsistency()
}

// authorizeWithoutBucket authorizes an operation that needs no existing bucket: ListBuckets or CreateBucket.
func (a *Authorization) authorizeWithoutBucket() error {
	a.Bucket.Name = a.request.BucketName
	a.Tags = &ObjectTags{} // there is no object, but stillAllowed needs a value
	err := a.Check(&a.Bucket, a.request.Op.Action, "")
	if err == nil || a.request.Op != operation.CreateBucket || a.Caller == nil {
		return err
	}

	// Clients such as rclone create their bucket before every upload. Garage lets them if their key may write to it,
	// and they tolerate only this refusal.
	b, _ := a.gate.config.Buckets.ResolveLocal(a.request.Context, a.Bucket.Name)
	if g, _ := b.Grant(a.Caller.ID()); g.Write && !b.Place && !a.Caller.HasLimits() && b.IsVisibleTo(a.Caller) {
		return s3err.New("BucketAlreadyOwnedByYou", "The bucket already exists, and you have access to it.")
	}
	return err
}

// findBucket looks up the request's bucket. For anonymous requests it reads only local state, so that denying
// them costs no round trip.
func (a *Authorization) findBucket() (bucket.Bucket, error) {
	r := a.request
	if !r.IsAnonymous() {
		return a.gate.bucketsFor(r).Resolve(r.Context, r.BucketName)
	}

	// do not read a body that may be denied entirely
	if r.Op == operation.DeleteObjects || r.Op == operation.PutObjectTagging {
		return bucket.Bucket{}, errAnonymousDenied()
	}
	if website.IsDomainValidationKey(string(r.Key)) && r.VirtualHostBucket() != "" {
		return bucket.Bucket{}, errAnonymousDenied()
	}
	b, err := a.gate.bucketsFor(r).ResolveLocal(r.Context, r.BucketName)
	if errors.Is(err, bucket.ErrNoSuchBucket) {
		err = errAnonymousDenied()
	}
	return b, err
}

// setConsistency sets the consistency level of the request. Writes are upgraded from eventual to
// read-after-write, so that they never depend on a stale read.
func (a *Authorization) setConsistency() error {
	r := a.request
	if r.Offline != nil {
		return a.checkOfflineOperation()
	}
	level := a.Bucket.Consistency
	if values := r.Headers[s3client.HeaderConsistency]; len(values) > 0 {
		var err error
		if level, err = table.ParseConsistency(values[0]); err != nil {
			return s3err.InvalidArgument(s3client.HeaderConsistency, s3err.Sanitize(values[0]),
				s3err.Sentence(err.Error()))
		}
	}
	if level == table.Eventual && r.Op.Writes() {
		level = table.ReadAfterWrite
	}
	a.Objects = a.Objects.WithOptions(table.ReadOptions{Consistency: level})
	return nil
}

var (
	// opsOffline are the operations that a cut-off node serves. Many clients begin with one of the last two.
	opsOffline = operation.ObjectReads.With(operation.HeadBucket, operation.GetBucketLocation)
	// opsOfflineListing are the operations that also need bucket.OfflineReads.Listings.
	opsOfflineListing = operation.Of(operation.ListObjects, operation.ListObjectsV2, operation.ListObjectVersions)
)

// checkOfflineOperation refuses an offline request that needs more than a possibly stale read of one object.
func (a *Authorization) checkOfflineOperation() error {
	r := a.request
	var reason string
	switch level := r.Headers[s3client.HeaderConsistency]; {
	case len(level) > 0 && level[0] != table.Eventual.String():
		reason = "cannot provide the requested consistency level"
	case opsOfflineListing.Has(r.Op) && !a.Bucket.OfflineReads.Listings:
		reason = "offline listings are not enabled for this bucket"
	case !opsOffline.Has(r.Op) && !opsOfflineListing.Has(r.Op):
		reason = "serves only reads of objects"
	default:
		return nil
	}
	return s3err.Wrap("ServiceUnavailable",
		"This node is cut off from the cluster, and "+reason+". Try another node.", table.ErrOffline)
}

// authorizeReadThroughBypass checks a write to a bucket that is being imported, if the request asks to ignore
// the import source. Only bucket owners may do that, and never through a presigned URL, because such writes
// skip the import's checks.
func (a *Authorization) authorizeReadThroughBypass() error {
	r := a.request
	if a.Bucket.Source == nil || !r.Op.Writes() || !r.BypassesReadThrough() {
		return nil
	}
	if a.Bucket.HasUnlimitedOwner(a.Caller) && r.Signature.PresignedSignature == "" {
		return nil
	}
	return s3err.New("AccessDenied", "Only an access key with the owner permission may write with read-through off.")
}

// loadUploadHeaders reads the headers that CreateMultipartUpload has stored, if the request continues an upload and a
// policy depends on them. A missing upload has none, so that a client cannot learn whether it exists
// before it is authorized.
func (a *Authorization) loadUploadHeaders(b *bucket.Bucket) error {
	r := a.request
	continuesUpload := operation.PartUploads.Has(r.Op) || r.Op == operation.CompleteMultipartUpload
	if !continuesUpload || !b.NeedsUploadHeaders(a.Caller) {
		return nil
	}
	a.uploadHeaders = http.Header{}
	id, err := r.UploadID()
	if err != nil {
		return nil
	}
	up, err := a.Objects.Uploads().HeadUpload(r.Context, b.ID, r.Key, id)
	if err != nil && !errors.Is(err, object.ErrNoSuchUpload) {
		return err
	}
	values, _ := url.ParseQuery(up.Request) // the stored value is always well-formed
	a.uploadHeaders = http.Header(values)
	return nil
}

// parseVersionID parses the versionId query parameter into Request.Version.
func (a *Authorization) parseVersionID() error {
	id, ok := a.request.Params.Lookup("versionId")
	if ok && id == "" {
		return s3err.InvalidArgument("versionId", "", "The version ID must not be empty.")
	}
	a.request.Version = NormalizeVersion(&a.Bucket, id)
	return nil
}
