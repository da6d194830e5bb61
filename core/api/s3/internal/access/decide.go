package access

import (
	"net/http"
	"time"

	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/s3err"
	"granary/core/s3/auth"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// errAnonymousDenied returns the error for a denied anonymous request. It does not reveal whether the bucket
// exists.
func errAnonymousDenied() error {
	return s3err.New("AccessDenied",
		"This resource is not public: sign the request, or ask the owner to allow public access.")
}

// checkBucketAccess checks that a caller may perform the request's operation in the bucket.
func (a *Authorization) checkBucketAccess(who *identity.Caller, b *bucket.Bucket, tags *ObjectTags) (err error) {
	r := a.request

	// The keys of DeleteObjects, the tags of PutObjectTagging and the lock of PutObjectRetention and
	// PutObjectLegalHold are in the body. If any policy applies, which may depend on them, these operations
	// are authorized after the body is read.
	setsLock := r.Op == operation.PutObjectRetention || r.Op == operation.PutObjectLegalHold
	hasLockInBody := setsLock && b.ObjectLock != nil && !r.IsAnonymous()
	inBody := r.Op == operation.DeleteObjects || r.Op == operation.PutObjectTagging || hasLockInBody
	isAuthorizedLater := inBody && (b.Policy != nil || who.HasPolicies())
	if !isAuthorizedLater {
		action := ActionForVersion(r.Op.Action, NormalizeVersion(b, r.Params.Get("versionId")))
		err = a.EvaluateFor(who, b, action, r.Key, r.Headers, tags)
	}

	// A key is checked even if it stays unused, or a denial would reveal that the first one is taken.
	for _, key := range r.OtherKeys {
		if err == nil {
			err = a.EvaluateFor(who, b, r.Op.Action, key, r.Headers, tags)
		}
	}

	// HeadBucket reveals no more than GetBucketLocation, and clients that are confined to a folder need it.
	if err != nil && r.Op == operation.HeadBucket && !a.decide(who, b, r.Op.Action, "", r.Headers, tags).ExplicitDeny {
		err = a.EvaluateFor(who, b, "s3:GetBucketLocation", "", r.Headers, a.LazyTags(b, "", ""))
	}
	return err
}

// Check returns nil if the request may perform an action on a bucket or, if key is not empty, on an object.
func (a *Authorization) Check(b *bucket.Bucket, action policy.Action, key object.Key) error {
	return a.Evaluate(b, action, key, a.request.Headers, a.LazyTags(b, key, ""))
}

// requiredAction is a policy action that a request needs in addition to its operation's action, such as
// s3:PutObjectTagging for tags in a header. The actions of a request form a linked list.
type requiredAction struct {
	action policy.Action
	fields http.Header
	tags   *ObjectTags
	next   *requiredAction
}

// Require checks an additional action on the request's object, and records it so that stillAllowed
// rechecks it while the request runs.
func (a *Authorization) Require(action policy.Action) error {
	return a.RequireWithHeaders(action, a.request.Headers)
}

// RequireWithHeaders is like Require, but evaluates the policy against the given headers.
func (a *Authorization) RequireWithHeaders(action policy.Action, fields http.Header) error {
	tags := a.LazyTags(&a.Bucket, a.request.Key, "")
	if err := a.Evaluate(&a.Bucket, action, a.request.Key, fields, tags); err != nil {
		return err
	}
	a.required.Store(&requiredAction{action, fields, tags, a.required.Load()})
	return nil
}

// stillAllowed reports whether the running request is still allowed for the current state of its caller and
// bucket. It is called from another task.
func (a *Authorization) stillAllowed(who *identity.Caller, b *bucket.Bucket) bool {
	for n := a.required.Load(); n != nil; n = n.next {
		if a.EvaluateFor(who, b, n.action, a.request.Key, n.fields, n.tags.Snapshot()) != nil {
			return false
		}
	}
	return a.checkBucketAccess(who, b, a.Tags.Snapshot()) == nil
}

// CheckVersion is like Check for an object version in the request's bucket. An empty version
// means the current version.
func (a *Authorization) CheckVersion(action policy.Action, key object.Key, version string) error {
	return a.Evaluate(&a.Bucket, ActionForVersion(action, version), key, a.request.Headers,
		a.LazyTags(&a.Bucket, key, version))
}

// Evaluate checks that the request's caller may perform an action, given the request headers and the
// object's tags and ACL. It returns AccessDenied if the action is not allowed.
func (a *Authorization) Evaluate(b *bucket.Bucket, action policy.Action, key object.Key, fields http.Header,
	tags *ObjectTags) error {
	return a.EvaluateFor(a.Caller, b, action, key, fields, tags)
}

// decide returns the decision about one action of the request. It is invalid if tags.err is set afterwards.
func (a *Authorization) decide(who *identity.Caller, b *bucket.Bucket, action policy.Action, key object.Key,
	fields http.Header, tags *ObjectTags) bucket.AccessDecision {
	r := policy.DescribeConnection(a.request.HTTP, a.request.Env.Wall())
	r.Action = action
	r.Object = string(key)
	r.Header = fields
	r.Param = a.request.Params.Lookup
	r.Tags = tags.get
	r.PublicRead = tags.isPublicRead
	if b.Policy != nil || who.HasPolicies() {
		r = a.request.DescribeForPolicy(r)
		r.UploadHeaders = a.uploadHeaders
	}
	return b.Decide(who, r)
}

// EvaluateFor is like Evaluate for a given state of the caller.
func (a *Authorization) EvaluateFor(who *identity.Caller, b *bucket.Bucket, action policy.Action, key object.Key,
	fields http.Header, tags *ObjectTags) error {
	d := a.decide(who, b, action, key, fields, tags)
	switch {
	case tags.err != nil:
		return tags.err
	case d.Allowed:
		return nil
	case a.request.IsAnonymous():
		return errAnonymousDenied()
	case action.IsServiceAction():
		return s3err.New("AccessDenied", "This access key is not allowed to perform "+string(action)+": "+d.Rule+".")
	}
	return s3err.New("AccessDenied",
		"This access key is not allowed to perform "+string(action)+" on this resource in bucket "+b.Name+": "+
			d.Rule+".")
}

// CheckExpectedOwner checks that the bucket's owner matches the given expected-owner header, if present.
func (a *Authorization) CheckExpectedOwner(b bucket.Bucket, header string) error {
	for _, want := range a.request.Headers[header] {
		if identity.KeyID(want) != b.Owner {
			return s3err.New("AccessDenied", "The bucket "+b.Name+" is not owned by the expected owner.")
		}
	}
	return nil
}

// MayDeduplicate reports whether the request's content may be deduplicated. That requires a caller who may read the
// whole bucket, since the time saved then reveals nothing new. The holder of a presigned URL never qualifies,
// whatever the signing key may do.
func (a *Authorization) MayDeduplicate() bool {
	r := a.request
	connection := r.DescribeForPolicy(policy.DescribeConnection(r.HTTP, time.Time{})) // the time plays no part
	return r.Signature.Mechanism == auth.ByHeader && a.Bucket.IsFullyReadableBy(a.Caller, connection)
}

// BypassesGovernance reports whether the request asks to bypass governance retention on a version and is
// allowed to.
func (a *Authorization) BypassesGovernance(key object.Key, version string) bool {
	return a.request.RequestsGovernanceBypass() && a.CheckVersion("s3:BypassGovernanceRetention", key, version) == nil
}

// Allows reports whether the client may perform an action on the object that the request has read.
func (a *Authorization) Allows(action policy.Action, info *object.Info) bool {
	r := a.request
	return a.Evaluate(&a.Bucket, ActionForVersion(action, r.Version), r.Key, r.Headers, LoadedTags(info)) == nil
}
