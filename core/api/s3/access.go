package s3

import (
	"errors"
	"maps"
	"net/http"
	"net/netip"

	"granary/core/api/internal/signer"
	"granary/core/s3/auth"
	"granary/core/s3/cors"
	"granary/core/s3/policy"
	"granary/core/s3/website"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
	"granary/core/store/table"
)

// authRequest returns the parts of the request that the signature covers.
func (c *request) authRequest() auth.Request {
	return auth.Request{
		Method: c.http.Method, Path: c.path, Query: c.query, Host: c.http.Host, Header: c.http.Header,
		ContentLength: c.http.ContentLength, TransferEncoding: c.http.TransferEncoding,
		HostBucket: c.virtualHostBucket(),
	}
}

// authenticate verifies the request's signature and resolves the caller that signed it.
func (c *request) authenticate() error {
	v, err := c.verifySignature()
	if err != nil {
		return hideLookupFailure(err)
	}
	if c.h.onSigned != nil && v.Mechanism != auth.Anonymous && v.PresignedSignature == "" {
		c.h.onSigned(v.At)
	}
	if c.verified = v; !c.isAnonymous() {
		c.caller, err = c.keys.ResolveCaller(c.ctx, c.signer, string(v.Secret))
	}
	return err
}

// hideLookupFailure removes the cause from the error of a failed key lookup, because the client is not
// authenticated yet.
func hideLookupFailure(err error) error {
	if a, f := (*auth.Error)(nil), (*apiError)(nil); errors.As(err, &a) || errors.As(err, &f) {
		return err
	}
	f := toAPIError(err, false)
	f.message = ""
	return f
}

// errTooManyAnonymous returns the error for an anonymous request beyond Config.UnsignedMax.
func errTooManyAnonymous() error {
	return newError("SlowDown", "Too many anonymous requests are in progress: retry the request.")
}

// applyClientRateLimit counts the request against its principal's rate limit, and attaches the client's
// identity to the context so that shared resources are divided fairly.
func (c *request) applyClientRateLimit() (err error) {
	c.ctx, err = c.h.rates.AdmitByCredential(c.ctx, signer.RateCredential(&c.verified, c.caller))
	return err
}

// verifySignature verifies the signature of the request or, for PostObject, of the form in its body.
func (c *request) verifySignature() (auth.Verified, error) {
	if c.opID == opPostObject {
		return c.verifyForm()
	}
	r := c.authRequest()
	return c.h.verifier.Verify(&r, c.h.env.Wall(), signer.SecretLookup(c.ctx, c.keys, &c.signer))
}

// isAnonymous reports whether the request is unsigned.
func (c *request) isAnonymous() bool { return c.verified.Mechanism == auth.Anonymous }

// errAnonymousDenied returns the error for a denied anonymous request. It does not reveal whether the bucket
// exists.
func errAnonymousDenied() error {
	return newError("AccessDenied",
		"This resource is not public: sign the request, or ask the owner to allow public access.")
}

// authorizeBucket looks up the request's bucket, authorizes the request, and applies the bucket's versioning
// and consistency settings.
func (c *request) authorizeBucket() error {
	if c.op.action.GrantedBy() == 0 {
		return c.authorizeWithoutBucket()
	}
	b, err := c.findBucket()
	if err != nil {
		return err
	}
	// the copy keeps the source's tags, so the policy must not see the tagging header
	if c.opID == opCopyObject && !c.replacesTags() {
		c.headers = maps.Clone(c.headers)
		delete(c.headers, object.HeaderTagging)
	}
	if err := c.loadUploadHeaders(&b); err != nil {
		return err
	}
	c.policyTags = c.lazyTagsOf(&b, c.key, normalizeVersion(&b, c.params.get("versionId")))
	if err := c.checkBucketAccess(c.caller, &b, c.policyTags); err != nil {
		return err
	}
	if err := c.checkExpectedOwner(b, "X-Amz-Expected-Bucket-Owner"); err != nil {
		return err
	}
	c.bucket = b
	if !cors.HasOrigin(c.http.Header) { // for cross-origin requests, setCORSHeaders has already done this
		b.CORS.SetResponseHeaders(c.w.Header(), c.http.Header, c.http.Method)
	}
	if err := c.authorizeReadThroughBypass(); err != nil {
		return err
	}
	if err := c.parseVersionID(); err != nil {
		return err
	}
	return c.setConsistency()
}

// checkBucketAccess checks that a caller may perform the request's operation in the bucket.
func (c *request) checkBucketAccess(who *identity.Caller, b *bucket.Bucket, tags *lazyTags) (err error) {
	// The keys of DeleteObjects, the tags of PutObjectTagging and the lock of PutObjectRetention and
	// PutObjectLegalHold are in the body. If any policy applies, which may depend on them, these operations
	// are authorized after the body is read.
	inBody := c.opID == opDeleteObjects || c.opID == opPutObjectTagging ||
		(c.opID == opPutObjectRetention || c.opID == opPutObjectLegalHold) && b.ObjectLock != nil && !c.isAnonymous()
	if !inBody || b.Policy == nil && !who.HasPolicies() {
		action := actionForVersion(c.op.action, normalizeVersion(b, c.params.get("versionId")))
		err = c.authorizeCaller(who, b, action, c.key, c.headers, tags)
	}
	if err == nil && c.guest.fallbackKey != "" { // even if it stays unused, or a denial would reveal a collision
		err = c.authorizeCaller(who, b, c.op.action, c.guest.fallbackKey, c.headers, tags)
	}
	// HeadBucket reveals no more than GetBucketLocation, and clients that are confined to a folder need it.
	if err != nil && c.opID == opHeadBucket && !c.decide(who, b, c.op.action, "", c.headers, tags).ExplicitDeny {
		err = c.authorizeCaller(who, b, "s3:GetBucketLocation", "", c.headers, c.lazyTagsOf(b, "", ""))
	}
	return err
}

// authorizeWithoutBucket authorizes an operation that needs no existing bucket: ListBuckets or CreateBucket.
func (c *request) authorizeWithoutBucket() error {
	c.bucket.Name = c.bucketName
	c.policyTags = &lazyTags{} // there is no object, but stillAllowed needs a value
	return c.authorizeAction(&c.bucket, c.op.action, "")
}

// findBucket looks up the request's bucket. For anonymous requests it reads only local state, so that denying
// them costs no round trip.
func (c *request) findBucket() (bucket.Bucket, error) {
	if !c.isAnonymous() {
		return c.authorizer.ByName(c.ctx, c.bucketName)
	}
	if c.opID == opDeleteObjects || c.opID == opPutObjectTagging { // do not read a body that may be denied entirely
		return bucket.Bucket{}, errAnonymousDenied()
	}
	if website.IsDomainValidationKey(string(c.key)) && c.virtualHostBucket() != "" {
		return bucket.Bucket{}, errAnonymousDenied()
	}
	b, err := c.authorizer.ByNameLocal(c.ctx, c.bucketName)
	if errors.Is(err, bucket.ErrNoSuchBucket) {
		err = errAnonymousDenied()
	}
	return b, err
}

// headerConsistency selects the consistency level of one request. The default is the bucket's level.
const headerConsistency = "X-Granary-Consistency"

// setConsistency sets the consistency level of the request. Writes are upgraded from eventual to
// read-after-write, so that they never depend on a stale read.
func (c *request) setConsistency() error {
	if c.offline != nil {
		return c.checkOfflineOperation()
	}
	level := c.bucket.Consistency
	if values := c.headers[headerConsistency]; len(values) > 0 {
		var err error
		if level, err = table.ParseConsistency(values[0]); err != nil {
			return invalidArgument(headerConsistency, sanitizeForMessage(values[0]), toSentence(err.Error()))
		}
	}
	if level == table.Eventual && c.op.writes {
		level = table.ReadAfterWrite
	}
	c.objects = c.objects.WithOptions(table.ReadOptions{Consistency: level})
	return nil
}

// authorizeAction checks that the request may perform an action on a bucket or, if key is not empty, on an
// object.
func (c *request) authorizeAction(b *bucket.Bucket, action policy.Action, key object.Key) error {
	return c.evaluatePolicy(b, action, key, c.headers, c.lazyTagsOf(b, key, ""))
}

// requiredAction is a policy action that a request needs in addition to its operation's action, such as
// s3:PutObjectTagging for tags in a header. The actions of a request form a linked list.
type requiredAction struct {
	action policy.Action
	fields http.Header
	tags   *lazyTags
	next   *requiredAction
}

// authorizeExtraAction checks an additional action on the request's object, and records it so that stillAllowed
// rechecks it while the request runs.
func (c *request) authorizeExtraAction(action policy.Action) error {
	return c.authorizeExtraActionWithHeaders(action, c.headers)
}

// authorizeExtraActionWithHeaders is like authorizeExtraAction, but evaluates the policy against the given headers.
func (c *request) authorizeExtraActionWithHeaders(action policy.Action, fields http.Header) error {
	tags := c.lazyTagsOf(&c.bucket, c.key, "")
	if err := c.evaluatePolicy(&c.bucket, action, c.key, fields, tags); err != nil {
		return err
	}
	c.requiredActions.Store(&requiredAction{action, fields, tags, c.requiredActions.Load()})
	return nil
}

// stillAllowed reports whether the running request is still allowed for the current state of its caller and
// bucket. It is called from another task.
func (c *request) stillAllowed(who *identity.Caller, b *bucket.Bucket) bool {
	for n := c.requiredActions.Load(); n != nil; n = n.next {
		if c.authorizeCaller(who, b, n.action, c.key, n.fields, n.tags.snapshot()) != nil {
			return false
		}
	}
	return c.checkBucketAccess(who, b, c.policyTags.snapshot()) == nil
}

// refreshPermissions reloads the caller, and the bucket's grants and policy. Actions in a request body are
// authorized against these fresh values, because the client can delay the end of the body arbitrarily.
func (c *request) refreshPermissions() error {
	if c.caller != nil {
		who, err := c.h.keys.RefreshCaller(c.ctx, c.caller)
		if err != nil {
			return err
		}
		c.caller = who
	}
	if c.bucket.ID == (bucket.BucketID{}) {
		return c.authorizeAction(&c.bucket, c.op.action, "")
	}
	b, err := c.findBucket()
	if err == nil && b.ID == c.bucket.ID {
		c.bucket.Grants, c.bucket.Policy, c.bucket.PublicAccessBlock = b.Grants, b.Policy, b.PublicAccessBlock
		c.bucket.Ownership, c.bucket.PublicRead = b.Ownership, b.PublicRead
	}
	return err
}

// authorizeVersionAction is like checkAction for an object version in the request's bucket. An empty version
// means the current version.
func (c *request) authorizeVersionAction(action policy.Action, key object.Key, version string) error {
	return c.evaluatePolicy(&c.bucket, actionForVersion(action, version), key, c.headers,
		c.lazyTagsOf(&c.bucket, key, version))
}

// evaluatePolicy checks that the request's caller may perform an action, given the request headers and the
// object's tags and ACL. It returns AccessDenied if the action is not allowed.
func (c *request) evaluatePolicy(b *bucket.Bucket, action policy.Action, key object.Key, fields http.Header,
	tags *lazyTags) error {
	return c.authorizeCaller(c.caller, b, action, key, fields, tags)
}

// decide returns the decision about one action of the request. It is invalid if tags.err is set afterwards.
func (c *request) decide(who *identity.Caller, b *bucket.Bucket, action policy.Action, key object.Key,
	fields http.Header, tags *lazyTags) bucket.AccessDecision {
	r := policy.Request{Action: action, Object: string(key), Peer: clientAddr(c.http), TLS: c.http.TLS != nil,
		Time: c.h.env.Wall(), Header: fields, Param: c.params.lookup, Tags: tags.get, PublicRead: tags.isPublicRead}
	if b.Policy != nil || who.HasPolicies() {
		r = c.describeRequest(r)
	}
	return b.Decide(who, r)
}

// authorizeCaller is like evaluatePolicy for a given state of the caller.
func (c *request) authorizeCaller(who *identity.Caller, b *bucket.Bucket, action policy.Action, key object.Key,
	fields http.Header, tags *lazyTags) error {
	d := c.decide(who, b, action, key, fields, tags)
	switch {
	case tags.err != nil:
		return tags.err
	case d.Allowed:
		return nil
	case c.isAnonymous():
		return errAnonymousDenied()
	case action.IsServiceAction():
		return newError("AccessDenied", "This access key is not allowed to perform "+string(action)+": "+d.Rule+".")
	}
	return newError("AccessDenied",
		"This access key is not allowed to perform "+string(action)+" on this resource in bucket "+b.Name+": "+
			d.Rule+".")
}

// clientAddr returns the client's IP address, or the zero Addr if it is unknown.
func clientAddr(r *http.Request) netip.Addr {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil {
		return netip.Addr{}
	}
	return from.Addr().Unmap().WithZone("")
}

// checkExpectedOwner checks that the bucket's owner matches the given expected-owner header, if present.
func (c *request) checkExpectedOwner(b bucket.Bucket, header string) error {
	for _, want := range c.headers[header] {
		if identity.KeyID(want) != b.Owner {
			return newError("AccessDenied", "The bucket "+b.Name+" is not owned by the expected owner.")
		}
	}
	return nil
}
