package bucket

import "granary/core/s3/policy"

// AccessDecision is the result of an authorization check.
type AccessDecision struct {
	Allowed bool
	// Rule describes the deciding rule. It is worded to follow "allowed by" or "refused:".
	Rule string
}

// Authorize authorizes a request against the bucket's grants, policy and ACLs. It overrides r.Bucket with the
// bucket's name. All bucket access is decided here, except for K2V, which uses only grants.
//
// A request is allowed if a grant, the policy or an ACL allows it and the policy does not deny it, with three
// exceptions. A key with the owner permission may always read, replace and delete the policy. A statement
// with a wildcard principal never allows an action that requires the owner permission. Under
// RestrictPublicBuckets, a public policy allows requests only from the keys that it names.
func (b *Bucket) Authorize(r policy.Request) AccessDecision {
	r.Bucket = b.Name
	if r.Action.GrantedBy() == 0 {
		return AccessDecision{false, string(r.Action) + " is not a bucket or object action"}
	}
	g, _ := b.Grant(KeyID(r.Key))
	has := policy.Permission(g.permissionBits()) & r.Action.GrantedBy()
	if has != 0 && isPolicyAction(r.Action) {
		return AccessDecision{true, "the owner permission, which always allows managing the policy"}
	}
	effect, by := b.Policy.Evaluate(&r)
	switch {
	case effect == policy.Deny:
		return AccessDecision{false, by + " of the policy denies it"}
	case has != 0:
		return AccessDecision{true, "the " + has.String() + " permission of key " + r.Key}
	case effect != policy.Allow:
		return b.authorizeByACL(&r, AccessDecision{false, "no grant and no statement of the policy allows it"})
	}
	var restriction string
	switch {
	case r.Action.GrantedBy() == policy.Owner:
		restriction = by + " of the policy is for everybody, and only named keys can get owner actions"
	case b.PublicAccessBlock != nil && b.PublicAccessBlock.RestrictPublicBuckets && b.Policy.IsPublic():
		restriction = "the public access block (RestrictPublicBuckets) disables statements for everybody"
	}
	if restriction != "" {
		r.NamedOnly = true
		if effect, by = b.Policy.Evaluate(&r); effect != policy.Allow {
			return b.authorizeByACL(&r, AccessDecision{false, restriction})
		}
	}
	return AccessDecision{true, by + " of the policy"}
}

// AllowsReadingEverything reports whether the sender of r has the read permission, and the policy cannot deny it
// any object or version. Only r.Key, r.Peer and r.TLS are used. Access through Allow statements is not
// considered.
func (b *Bucket) AllowsReadingEverything(r policy.Request) bool {
	g, _ := b.Grant(KeyID(r.Key))
	return policy.Permission(g.permissionBits())&policy.Read != 0 && !b.Policy.MayDenyReads(&r)
}

// isPolicyAction reports whether an action reads or changes the bucket policy.
func isPolicyAction(a policy.Action) bool {
	return a == policy.GetBucketPolicy || a == policy.PutBucketPolicy || a == policy.DeleteBucketPolicy
}
