package admin

import (
	"context"
	"errors"
	"net/netip"
	"strings"

	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

func (h *Handler) setPolicy(r request, in SetPolicyRequest) (Bucket, error) {
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil {
		return Bucket{}, err
	}
	var p *policy.Policy
	if len(in.Policy) > 0 {
		if p, err = policy.Parse(b.Name, string(in.Policy)); err != nil {
			return Bucket{}, err
		}
	}
	if err := h.Buckets.SetPolicy(r.ctx, b, p); err != nil {
		return Bucket{}, err
	}
	b.Policy = p
	return h.bucketOf(b), nil
}

// hasPublicReadACL reports whether the current version of an object has the ACL public-read. A missing object
// counts as private.
func (h *Handler) hasPublicReadACL(ctx context.Context, b *bucket.Bucket, key string) (bool, error) {
	if h.Objects == nil {
		return false, nil
	}
	info, err := h.Objects.Head(ctx, b.ID, object.Key(key), "")
	if errors.Is(err, object.ErrNoSuchKey) || errors.Is(err, object.ErrBadKey) {
		return false, nil
	}
	return object.IsPublicRead(info.Headers), err
}

// explainAccess reports whether an S3 request would be allowed, and which rule decides it.
func (h *Handler) explainAccess(r request, in AccessQuery) (AccessDecision, error) {
	b, err := bucket.Bucket{}, error(nil)
	switch name := r.http.PathValue("name"); policy.Action(in.Action) {
	case policy.ListAllMyBuckets:
	case policy.CreateBucket:
		b.Name = name
	default:
		if b, err = h.Buckets.ByName(r.ctx, name); err != nil {
			return AccessDecision{}, err
		}
	}
	if in.Key == "" && in.SessionPolicy != "" {
		return AccessDecision{}, badRequest("an anonymous request has no session policy")
	}
	id, err := h.resolveKeyID(in.Key)
	var who *identity.Caller
	if err == nil && id != "" {
		who, err = h.Keys.CallerFor(r.ctx, id, in.SessionPolicy)
	}
	if errors.Is(err, identity.ErrDenied) {
		return AccessDecision{Rule: err.Error()}, nil
	} else if err != nil {
		return AccessDecision{}, err
	}
	req := policy.Request{Action: policy.Action(in.Action), Object: in.Object, TLS: in.TLS,
		Time: h.Env.Wall()}
	switch {
	case req.Action.GrantedBy() == 0 && !req.Action.IsServiceAction():
		e := badRequest("%.80q is not a known bucket or object action", in.Action)
		e.Hint = "use a policy action name, such as s3:GetObject, s3:PutObject, s3:DeleteObject or s3:ListBucket"
		return AccessDecision{}, e
	case req.Action.IsObjectAction() && in.Object == "":
		return AccessDecision{}, badRequest("%s is an object action: specify the object as %s/KEY", in.Action, b.Name)
	case !req.Action.IsObjectAction() && in.Object != "":
		return AccessDecision{}, badRequest("%s is a bucket action and does not take an object", in.Action)
	}
	if in.From != "" {
		if req.Peer, err = netip.ParseAddr(in.From); err != nil {
			return AccessDecision{}, badRequest("invalid address %.80q: want an IP address such as 192.0.2.7", in.From)
		}
	}
	if in.Prefix != "" {
		req.Param = func(name string) (string, bool) { return in.Prefix, name == "prefix" }
	}
	req.PublicRead = func() (public bool) {
		public, err = h.hasPublicReadACL(r.ctx, &b, in.Object)
		return public
	}
	d := b.Decide(who, req)
	out := AccessDecision{Allowed: d.Allowed, Rule: d.Rule}
	if err == nil && !d.Allowed {
		out.Warning = versionAccessWarning(who, &b, req)
	}
	if name := h.Keys.KeyName(id); name != "" {
		byName := strings.NewReplacer("key "+string(id), "key "+name)
		out.Rule, out.Warning = byName.Replace(out.Rule), byName.Replace(out.Warning)
	}
	return out, err
}

// versionAccessWarning returns a warning if a denied request would be allowed with a version ID. As in AWS,
// versioned access is a separate action that a Deny of s3:GetObject does not cover.
func versionAccessWarning(who *identity.Caller, b *bucket.Bucket, denied policy.Request) string {
	denied.Action = denied.Action.WithVersionID()
	d := b.Decide(who, denied)
	if !d.Allowed {
		return ""
	}
	when := "the same request with a version id is allowed"
	if b.Versioning == bucket.Unversioned {
		when = "once versioning is enabled, " + when
	}
	return when + " by " + d.Rule + "; to prevent that, deny " + string(denied.Action) + " too"
}
