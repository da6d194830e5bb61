package admin

import (
	"net/netip"

	"granary/core/s3/policy"
	"granary/core/store/bucket"
)

func (h *Handler) setPolicy(r request, in Policy) (Bucket, error) {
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
	return bucketOf(b), nil
}

// explainAccess decides whether a request would be allowed, and by which rule.
func (h *Handler) explainAccess(r request, in Access) (Decision, error) {
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil {
		return Decision{}, err
	}
	id, err := h.keyID(in.Key)
	if err == nil && id != "" {
		_, err = h.Buckets.Key(r.ctx, id)
	}
	if err != nil {
		return Decision{}, err
	}
	asked := policy.Request{Key: string(id), Action: policy.Action(in.Action), Object: in.Object, TLS: in.TLS,
		Time: h.Env.Wall()}
	switch {
	case asked.Action.Permissions() == 0:
		e := badRequest("%.80q is no action on a bucket or an object", in.Action)
		e.Hint = "write it as policies do: s3:GetObject, s3:PutObject, s3:DeleteObject, s3:ListBucket"
		return Decision{}, e
	case asked.Action.OnObject() && in.Object == "":
		return Decision{}, badRequest("%s is about an object: name it, as %s/KEY", in.Action, b.Name)
	case !asked.Action.OnObject() && in.Object != "":
		return Decision{}, badRequest("%s is about a bucket, not about an object", in.Action)
	}
	if in.From != "" {
		if asked.Peer, err = netip.ParseAddr(in.From); err != nil {
			return Decision{}, badRequest("address %.80q: want one such as 192.0.2.7", in.From)
		}
	}
	if in.Prefix != "" {
		asked.Param = func(name string) (string, bool) { return in.Prefix, name == "prefix" }
	}
	d := b.Decide(asked)
	out := Decision{Allowed: d.Allowed, Rule: d.Rule}
	if !d.Allowed {
		out.Warning = warnOfVersionAccess(&b, asked)
	}
	return out, nil
}

// warnOfVersionAccess returns a warning if a denied request is allowed once it names a version. As at AWS,
// that is a separate action, which a Deny of s3:GetObject does not cover.
func warnOfVersionAccess(b *bucket.Bucket, denied policy.Request) string {
	denied.Action = denied.Action.OnVersion()
	d := b.Decide(denied)
	if !d.Allowed {
		return ""
	}
	when := "the same request with a version id is allowed"
	if b.Versioning == bucket.Unversioned {
		when = "once versioning is enabled, " + when
	}
	return when + " by " + d.Rule + "; to prevent that, deny " + string(denied.Action) + " too"
}
