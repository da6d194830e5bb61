package accessapi

import (
	"context"
	"errors"
	"net/netip"
	"strings"

	"granary/core/api/admin/route"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// hasPublicReadACL reports whether the current version of an object has the ACL public-read. A missing object
// counts as private.
func (h *Handler) hasPublicReadACL(ctx context.Context, b *bucket.Bucket, key string) (bool, error) {
	info, err := h.Objects.Head(ctx, b.ID, object.Key(key), "")
	if errors.Is(err, object.ErrNoSuchKey) || errors.Is(err, object.ErrBadKey) {
		return false, nil
	}
	return object.IsPublicRead(info.Headers), err
}

// ExplainAccess reports whether an S3 request would be allowed, and which rule decides it.
func (h *Handler) ExplainAccess(r route.Request, in AccessQuery) (AccessDecision, error) {
	b, err := bucket.Bucket{}, error(nil)
	switch name := r.HTTP.PathValue("name"); policy.Action(in.Action) {
	case policy.ListAllMyBuckets:
	case policy.CreateBucket:
		b.Name = name
	default:
		if b, err = h.Buckets.ByName(r.Ctx, name); err != nil {
			return AccessDecision{}, err
		}
	}

	if in.Key == "" && in.SessionPolicy != "" {
		return AccessDecision{}, route.BadRequest("an anonymous request has no session policy")
	}
	id, err := h.ResolveKeyID(in.Key)
	var who *identity.Caller
	if err == nil && id != "" {
		who, err = h.Keys.CallerFor(r.Ctx, id, in.SessionPolicy)
	}
	if errors.Is(err, identity.ErrDenied) {
		return AccessDecision{Rule: err.Error()}, nil
	} else if err != nil {
		return AccessDecision{}, err
	}

	req := policy.Request{
		Action: policy.Action(in.Action),
		Object: in.Object,
		TLS:    in.TLS,
		Time:   h.Env.Wall(),
	}
	switch {
	case req.Action.GrantedBy() == 0 && !req.Action.IsServiceAction():
		e := route.BadRequest("%.80q is not a known bucket or object action", in.Action)
		e.Hint = "use a policy action name, such as s3:GetObject, s3:PutObject, s3:DeleteObject or s3:ListBucket"
		return AccessDecision{}, e
	case req.Action.IsObjectAction() && in.Object == "":
		return AccessDecision{}, route.BadRequest("%s is an object action: specify the object as %s/KEY", in.Action,
			b.Name)
	case !req.Action.IsObjectAction() && in.Object != "":
		return AccessDecision{}, route.BadRequest("%s is a bucket action and does not take an object", in.Action)
	}
	if in.From != "" {
		if req.Peer, err = netip.ParseAddr(in.From); err != nil {
			return AccessDecision{}, route.BadRequest("invalid address %.80q: want an IP address such as 192.0.2.7",
				in.From)
		}
	}
	if in.Prefix != "" {
		req.Param = func(name string) (string, bool) { return in.Prefix, name == "prefix" }
	}

	// Only an ACL needs the object to be read, so that happens on demand.
	req.PublicRead = func() (public bool) {
		public, err = h.hasPublicReadACL(r.Ctx, &b, in.Object)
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

// AccessQuery describes a hypothetical S3 request to evaluate against a bucket's grants, policy and ACLs.
type AccessQuery struct {
	Key    string `json:"key,omitempty"` // also user/NAME or role/NAME; empty for an anonymous request
	Action string `json:"action"`        // for example s3:GetObject
	Object string `json:"object,omitempty"`
	From   string `json:"source_ip,omitempty"` // client IP address
	TLS    bool   `json:"tls,omitempty"`
	Prefix string `json:"prefix,omitempty"` // prefix parameter of a listing
	// SessionPolicy is the JSON text of the policy of temporary credentials.
	SessionPolicy string `json:"session_policy,omitempty"`
}

// AccessDecision reports whether a request is allowed, and which rule decided it.
type AccessDecision struct {
	Allowed bool   `json:"allowed"`
	Rule    string `json:"rule"`
	// Warning describes how a denied request could still succeed. It is empty if no such way is known.
	Warning string `json:"warning,omitempty"`
}
