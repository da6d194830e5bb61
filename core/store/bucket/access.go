package bucket

import (
	"slices"

	"granary/core/s3/policy"
	"granary/core/store/identity"
)

// AccessDecision is the result of an authorization check.
type AccessDecision struct {
	Allowed bool
	// ExplicitDeny is set if a Deny statement refused the request, as opposed to the lack of a permission.
	ExplicitDeny bool
	// Rule describes the deciding rule. It is worded to follow "allowed by" or "refused:".
	Rule string
}

// Decide authorizes a request. All access to S3 and K2V is decided here. It fills in r.Key, r.Aliases and r.Bucket.
// For CreateBucket only the name of b is used, and for ListAllMyBuckets b is empty. The first rule that applies wins:
//
//  1. Each limit of the caller (of its key, its share link and its session) must allow the request.
//  2. A Deny of an identity policy refuses. So does the public access block for a share link, which also opens
//     only the bucket that it was created for. A trash refuses the actions that could destroy its contents.
//  3. The owner permission allows reading, replacing and deleting the bucket policy.
//  4. A Deny of the bucket policy refuses.
//  5. A grant allows. So does an identity policy, except in the buckets of a Reservation.
//  6. The bucket policy or a public-read ACL allows; see decidePublicAccess and PolicyBindings.
//
// K2V skips rules 3, 4 and 6, so that no bucket policy opens it.
func (b *Bucket) Decide(c *identity.Caller, r policy.Request) AccessDecision {
	c.Identify(b.Name, &r)
	allowedBy, refusedBy, explicit := c.EvaluatePolicies(&r)
	switch {
	case refusedBy != "":
		return AccessDecision{ExplicitDeny: explicit, Rule: refusedBy}
	case c != nil && c.Key.Share != nil && b.BlocksShareLinks():
		return AccessDecision{ExplicitDeny: true, Rule: "the public access block disables share links"}
	case c != nil && c.Key.Share != nil && !c.Key.OpensBucket(b.Created):
		return AccessDecision{ExplicitDeny: true, Rule: "the share link is for another bucket of this name"}
	case b.Trash && !b.BypassTrash && slices.Contains(actionsAgainstTrash, r.Action):
		return AccessDecision{ExplicitDeny: true, Rule: "the place has a trash, so only operators may do that"}
	case r.Action.IsServiceAction():
		return decideServiceAction(c, r.Action, allowedBy)
	case r.Action.GrantedBy() == 0:
		return AccessDecision{Rule: string(r.Action) + " is not a bucket or object action"}
	}

	has, grantee := b.findGrant(c, r.Action.GrantedBy())
	if has != 0 && isPolicyAction(r.Action) {
		return AccessDecision{Allowed: true, Rule: "the owner permission, which always allows managing the policy"}
	}

	effect, by := policy.None, ""
	if !r.Action.IsK2V() {
		effect, by = b.Policy.Evaluate(&r)
	}
	if effect == policy.Allow && slices.ContainsFunc(b.PolicyBindings, c.IsLaterHolder) {
		effective := *b
		effective.Policy, effective.PolicyBindings = b.policyWithout(c.IsLaterHolder), nil
		return effective.Decide(c, r)
	}
	switch {
	case effect == policy.Deny:
		return AccessDecision{ExplicitDeny: true, Rule: by + " of the policy denies it"}
	case has != 0:
		return AccessDecision{Allowed: true, Rule: "the " + has.String() + " permission of " + grantee.Describe()}
	case allowedBy != "" && b.ReservedFor == "":
		return AccessDecision{Allowed: true, Rule: allowedBy}
	case effect == policy.Allow:
		return b.decidePublicAccess(&r, by)
	}

	// Only an ACL can still allow the request. The rule explains the refusal if it does not.
	rule := "no grant and no statement of the policy allows it"
	switch {
	case allowedBy != "":
		rule = "identity policies do not apply to the buckets of " + b.ReservedFor
	case r.Action.IsK2V():
		rule = "it lacks the " + r.Action.GrantedBy().String() + " permission, and no identity policy allows it"
	case c.HasPolicies():
		rule = "no grant, no identity policy and no statement of the bucket policy allows it"
	}
	return b.authorizeByACL(&r, AccessDecision{Rule: rule})
}

// NeedsUploadHeaders reports whether a policy of the caller or of b depends on policy.Request.UploadHeaders.
func (b *Bucket) NeedsUploadHeaders(c *identity.Caller) bool {
	return b.Policy.NeedsUploadHeaders() || c.NeedsUploadHeaders()
}

// decideServiceAction decides a ListAllMyBuckets or CreateBucket that no policy refuses.
func decideServiceAction(c *identity.Caller, action policy.Action, allowedBy string) AccessDecision {
	switch {
	case c == nil:
		return AccessDecision{Rule: "the request is not signed"}
	case action == policy.ListAllMyBuckets:
		return AccessDecision{Allowed: true, Rule: "the rule that every caller may list its own buckets"}
	case c.Principal.CreateBuckets:
		return AccessDecision{Allowed: true, Rule: "the create-buckets permission of " + c.Principal.Describe()}
	case allowedBy != "":
		return AccessDecision{Allowed: true, Rule: allowedBy}
	}
	return AccessDecision{Rule: c.Principal.Describe() + " lacks the create-buckets permission, and no identity " +
		"policy allows it"}
}

// findGrant returns the first of the caller's IDs whose grant has any of the wanted permissions, and which of
// them it has.
func (b *Bucket) findGrant(c *identity.Caller, wanted policy.Permission) (policy.Permission, identity.KeyID) {
	if c == nil {
		return 0, ""
	}
	for _, g := range b.Grants {
		has := policy.Permission(g.permissionBits()) & wanted
		if has != 0 && c.ActsAs(g.Key, g.keyEnd) {
			return has, g.Key
		}
	}
	return 0, ""
}

// decidePublicAccess decides a request that only the statement by of the bucket policy allows. A statement with
// a wildcard principal never allows an action that requires the owner permission. Under RestrictPublicBuckets,
// a public policy allows requests only from the principals that it names.
func (b *Bucket) decidePublicAccess(r *policy.Request, by string) AccessDecision {
	var restriction string
	switch {
	case r.Action.GrantedBy() == policy.Owner:
		restriction = by + " of the policy is for everybody, and only named keys can get owner actions"
	case b.PublicAccessBlock != nil && b.PublicAccessBlock.RestrictPublicBuckets && b.Policy.IsPublic():
		restriction = "the public access block (RestrictPublicBuckets) disables statements for everybody"
	}
	if restriction != "" {
		r.NamedOnly = true
		var effect policy.Effect
		effect, by = b.Policy.Evaluate(r)
		if effect != policy.Allow {
			return b.authorizeByACL(r, AccessDecision{Rule: restriction})
		}
	}
	return AccessDecision{Allowed: true, Rule: by + " of the policy"}
}

// IsFullyReadableBy reports whether the caller has the read permission, and no policy can refuse it any object
// or version. Only the peer and r.TLS are used. Access through Allow statements is not considered.
func (b *Bucket) IsFullyReadableBy(c *identity.Caller, r policy.Request) bool {
	c.Identify(b.Name, &r)
	has, _ := b.findGrant(c, policy.Read)
	return has != 0 && !b.Policy.MayDenyReads(&r) && !c.MayRefuseReads(&r)
}

// HasUnlimitedOwner reports whether the caller has the owner permission, and no limit narrows it.
func (b *Bucket) HasUnlimitedOwner(c *identity.Caller) bool {
	has, _ := b.findGrant(c, policy.Owner)
	return has != 0 && !c.HasLimits()
}

// IsVisibleTo reports whether ListBuckets shows a bucket to the caller: one of its IDs
// has a grant or is named by the bucket policy, or an identity policy names the bucket.
func (b *Bucket) IsVisibleTo(c *identity.Caller) bool {
	var r policy.Request
	c.Identify(b.Name, &r)
	if has, _ := b.findGrant(c, policy.Any); has != 0 || b.policyWithout(c.IsLaterHolder).NamesSender(&r) {
		return true
	}
	_, named := c.Folders(&r)
	return named && b.ReservedFor == ""
}

// Folders returns the sorted key prefixes in a bucket that the caller's identity policies and the bucket policy
// name for it. The empty prefix stands for the whole bucket. It is a starting point for browsing, and no decision.
func (b *Bucket) Folders(c *identity.Caller) (prefixes []string) {
	var r policy.Request
	c.Identify(b.Name, &r)
	if has, _ := b.findGrant(c, policy.Read); has != 0 {
		return []string{""}
	}
	prefixes, _ = b.policyWithout(c.IsLaterHolder).Folders(&r)
	if b.ReservedFor == "" {
		more, _ := c.Folders(&r)
		prefixes = append(prefixes, more...)
	}
	slices.Sort(prefixes)
	return slices.Compact(prefixes)
}

// isPolicyAction reports whether an action reads or changes the bucket policy.
func isPolicyAction(a policy.Action) bool {
	return a == policy.GetBucketPolicy || a == policy.PutBucketPolicy || a == policy.DeleteBucketPolicy
}
