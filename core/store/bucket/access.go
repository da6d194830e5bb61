package bucket

import "granary/core/s3/policy"

// Decision is the result of an authorization check.
type Decision struct {
	Allowed bool
	// Rule describes the deciding rule. It is worded to follow "allowed by" or "refused:".
	Rule string
}

// Decide authorizes a request against the bucket's grants and policy. It overrides r.Bucket with the bucket's
// name. All bucket access is decided here, except for K2V, which uses only grants.
//
// A request is allowed if a grant or the policy allows it and the policy does not deny it, with three
// exceptions. A key with the owner permission may always read, replace and delete the policy. A statement
// with a wildcard principal never allows an action that requires the owner permission. Under
// RestrictPublicBuckets, a public policy allows requests only from the keys that it names.
func (b *Bucket) Decide(r policy.Request) Decision {
	r.Bucket = b.Name
	if r.Action.Permissions() == 0 {
		return Decision{false, string(r.Action) + " is not a bucket or object action"}
	}
	g, _ := b.Grant(KeyID(r.Key))
	has := policy.Permission(g.permissionBits()) & r.Action.Permissions()
	if has != 0 && isPolicyAction(r.Action) {
		return Decision{true, "the owner permission, which always allows managing the policy"}
	}
	effect, by := b.Policy.Evaluate(&r)
	switch {
	case effect == policy.Deny:
		return Decision{false, by + " of the policy denies it"}
	case has != 0:
		return Decision{true, "the " + has.String() + " permission of key " + r.Key}
	case effect != policy.Allow:
		return Decision{false, "no grant and no statement of the policy allows it"}
	}
	var restriction string
	switch {
	case r.Action.Permissions() == policy.Owner:
		restriction = by + " of the policy is for everybody, and only named keys can get owner actions"
	case b.PublicAccessBlock != nil && b.PublicAccessBlock.RestrictPublicBuckets && b.Policy.IsPublic():
		restriction = "the public access block (RestrictPublicBuckets) disables statements for everybody"
	}
	if restriction != "" {
		r.NamedOnly = true
		if effect, by = b.Policy.Evaluate(&r); effect != policy.Allow {
			return Decision{false, restriction}
		}
	}
	return Decision{true, by + " of the policy"}
}

// isPolicyAction reports whether an action reads or changes the bucket policy.
func isPolicyAction(a policy.Action) bool {
	return a == policy.GetBucketPolicy || a == policy.PutBucketPolicy || a == policy.DeleteBucketPolicy
}
