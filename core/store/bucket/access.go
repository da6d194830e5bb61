package bucket

import "granary/core/s3/policy"

// Decision says whether a request is allowed, and by which rule.
type Decision struct {
	Allowed bool
	// Rule ends the sentence "allowed by …" or "refused: …".
	Rule string
}

// Decide decides whether a request is allowed in the bucket; it sets r.Bucket. All access is decided here,
// except for K2V, which knows only grants.
//
// A request is allowed if a grant or the policy allows it and the policy does not deny it. There are three
// exceptions. A key with the owner permission may always read, replace and delete the policy. A statement for
// everybody never allows an action that needs the owner permission. Under RestrictPublicBuckets, a public
// policy allows requests only to the keys that it names.
func (b *Bucket) Decide(r policy.Request) Decision {
	r.Bucket = b.Name
	if r.Action.Permissions() == 0 {
		return Decision{false, string(r.Action) + " is no action on a bucket or an object"}
	}
	g, _ := b.Grant(KeyID(r.Key))
	has := policy.Permission(g.bits()) & r.Action.Permissions()
	if has != 0 && aboutPolicy(r.Action) {
		return Decision{true, "the owner permission: no policy takes it away for the policy itself"}
	}
	effect, by := b.Policy.Judge(&r)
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
	case b.Block != nil && b.Block.RestrictPublicBuckets && b.Policy.Public():
		restriction = "the public access block (RestrictPublicBuckets) disables statements for everybody"
	}
	if restriction != "" {
		r.NamedOnly = true
		if effect, by = b.Policy.Judge(&r); effect != policy.Allow {
			return Decision{false, restriction}
		}
	}
	return Decision{true, by + " of the policy"}
}

// aboutPolicy reports whether an action reads or changes the policy itself.
func aboutPolicy(a policy.Action) bool {
	return a == policy.GetBucketPolicy || a == policy.PutBucketPolicy || a == policy.DeleteBucketPolicy
}
