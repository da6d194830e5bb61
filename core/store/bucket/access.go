package bucket

import (
	"slices"

	"granary/core/s3/policy"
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
//  2. A Deny of an identity policy refuses.
//  3. The owner permission allows reading, replacing and deleting the bucket policy.
//  4. A Deny of the bucket policy refuses.
//  5. A grant allows. So does an identity policy, except in the buckets of the mail server.
//  6. The bucket policy or a public-read ACL allows; see decidePublicAccess.
//
// K2V skips rules 3, 4 and 6, so that no bucket policy opens it.
func (c *Caller) Decide(b *Bucket, r policy.Request) AccessDecision {
	c.identify(b, &r)
	allowedBy, refusedBy, explicit := c.evaluateOwnPolicies(&r)
	switch {
	case refusedBy != "":
		return AccessDecision{ExplicitDeny: explicit, Rule: refusedBy}
	case r.Action.IsServiceAction():
		return c.decideServiceAction(r.Action, allowedBy)
	case r.Action.GrantedBy() == 0:
		return AccessDecision{Rule: string(r.Action) + " is not a bucket or object action"}
	}
	has, grantee := c.findGrant(b, r.Action.GrantedBy())
	if has != 0 && isPolicyAction(r.Action) {
		return AccessDecision{Allowed: true, Rule: "the owner permission, which always allows managing the policy"}
	}
	effect, by := policy.None, ""
	if !r.Action.IsK2V() {
		effect, by = b.Policy.Evaluate(&r)
	}
	switch {
	case effect == policy.Deny:
		return AccessDecision{ExplicitDeny: true, Rule: by + " of the policy denies it"}
	case has != 0:
		return AccessDecision{Allowed: true, Rule: "the " + has.String() + " permission of " + grantee.describe()}
	case allowedBy != "" && b.Owner != MailKey:
		return AccessDecision{Allowed: true, Rule: allowedBy}
	case effect == policy.Allow:
		return b.decidePublicAccess(&r, by)
	}
	rule := "no grant and no statement of the policy allows it"
	switch {
	case allowedBy != "":
		rule = "identity policies do not apply to the buckets of the mail server"
	case r.Action.IsK2V():
		rule = "it lacks the " + r.Action.GrantedBy().String() + " permission, and no identity policy allows it"
	case c.HasPolicies():
		rule = "no grant, no identity policy and no statement of the bucket policy allows it"
	}
	return b.authorizeByACL(&r, AccessDecision{Rule: rule})
}

// identify fills in the sender and the bucket of a request.
func (c *Caller) identify(b *Bucket, r *policy.Request) {
	r.Bucket, r.Key, r.Aliases, r.PossibleGroups = b.Name, string(c.ID()), nil, nil
	if c != nil {
		r.Aliases, r.PossibleGroups = c.aliases, c.possibleGroups
	}
}

// HasPolicies reports whether an identity policy or a limit applies to the caller.
func (c *Caller) HasPolicies() bool { return c != nil && len(c.policies)+len(c.limits) > 0 }

// NeedsUploadHeaders reports whether a policy of the caller or of b depends on policy.Request.UploadHeaders.
func (c *Caller) NeedsUploadHeaders(b *Bucket) bool {
	needs := func(p namedPolicy) bool { return p.NeedsUploadHeaders() }
	return b.Policy.NeedsUploadHeaders() ||
		c != nil && (slices.ContainsFunc(c.policies, needs) || slices.ContainsFunc(c.limits, needs))
}

// evaluateOwnPolicies evaluates the caller's limits and identity policies. It returns the rule that refuses the
// request, or else the first statement of an identity policy that allows it, if any.
// explicit is set if the rule is a Deny statement, which takes precedence over a limit that lacks an Allow.
func (c *Caller) evaluateOwnPolicies(r *policy.Request) (allowedBy, refusedBy string, explicit bool) {
	if c == nil {
		return "", "", false
	}
	for _, p := range c.limits {
		switch effect, by := p.Evaluate(r); {
		case effect == policy.Deny:
			return "", by + " of " + p.name + " denies it", true
		case effect == policy.None && refusedBy == "":
			refusedBy = p.name + " does not allow it"
		}
	}
	for _, p := range c.policies {
		switch effect, by := p.Evaluate(r); {
		case effect == policy.Deny:
			return "", by + " of " + p.name + " denies it", true
		case effect == policy.Allow && allowedBy == "" && !p.denyOnly:
			allowedBy = by + " of " + p.name
		}
	}
	return allowedBy, refusedBy, false
}

// CheckIssuing checks that no identity policy or limit denies any of the actions, which issue credentials for a role
// or user. r describes the connection.
//
// Errors: ErrDenied, with the statement.
func (c *Caller) CheckIssuing(r policy.Request, subject KeyID, actions ...policy.Action) (err error) {
	for i := 0; i < len(actions) && err == nil; i++ {
		r.Action = actions[i]
		err = c.checkIssuing(r, subject, false)
	}
	return err
}

func (c *Caller) checkIssuing(r policy.Request, subject KeyID, always bool) error {
	for _, policies := range [...][]namedPolicy{c.limits, c.policies} {
		for _, p := range policies {
			r := r // escapes, so callers without policies are spared the allocation
			r.Key = string(c.ID())
			if by := p.DeniesIssuing(&r, string(subject), always); by != "" {
				return refusal("%s of %s denies %s", by, p.name, r.Action)
			}
		}
	}
	return nil
}

// decideServiceAction decides a ListAllMyBuckets or CreateBucket that no policy refuses.
func (c *Caller) decideServiceAction(action policy.Action, allowedBy string) AccessDecision {
	switch {
	case c == nil:
		return AccessDecision{Rule: "the request is not signed"}
	case action == policy.ListAllMyBuckets:
		return AccessDecision{Allowed: true, Rule: "the rule that every caller may list its own buckets"}
	case c.Principal.CreateBuckets:
		return AccessDecision{Allowed: true, Rule: "the create-buckets permission of " + c.Principal.describe()}
	case allowedBy != "":
		return AccessDecision{Allowed: true, Rule: allowedBy}
	}
	return AccessDecision{Rule: c.Principal.describe() + " lacks the create-buckets permission, and no identity " +
		"policy allows it"}
}

// findGrant returns the first of the caller's IDs whose grant has any of the wanted permissions, and which of
// them it has.
func (c *Caller) findGrant(b *Bucket, wanted policy.Permission) (policy.Permission, KeyID) {
	if c == nil {
		return 0, ""
	}
	for _, g := range b.Grants {
		has := policy.Permission(g.permissionBits()) & wanted
		if has != 0 && (g.Key == c.Principal.ID || slices.Contains(c.aliases, string(g.Key))) {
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
		if effect, by = b.Policy.Evaluate(r); effect != policy.Allow {
			return b.authorizeByACL(r, AccessDecision{Rule: restriction})
		}
	}
	return AccessDecision{Allowed: true, Rule: by + " of the policy"}
}

// CanReadEverything reports whether the caller has the read permission, and no policy can refuse it any object
// or version. Only r.Peer and r.TLS are used. Access through Allow statements is not considered.
func (c *Caller) CanReadEverything(b *Bucket, r policy.Request) bool {
	c.identify(b, &r)
	has, _ := c.findGrant(b, policy.Read)
	return has != 0 && !b.Policy.MayDenyReads(&r) &&
		!slices.ContainsFunc(c.policies, func(p namedPolicy) bool { return p.MayDenyReads(&r) }) &&
		!slices.ContainsFunc(c.limits, func(p namedPolicy) bool { return p.MayLimitReads(&r) })
}

// IsUnlimitedOwner reports whether the caller has the owner permission, and no limit narrows it.
func (c *Caller) IsUnlimitedOwner(b *Bucket) bool {
	has, _ := c.findGrant(b, policy.Owner)
	return has != 0 && len(c.limits) == 0
}

// CanSee reports whether ListBuckets shows a bucket to the caller: one of its IDs
// has a grant or is named by the bucket policy, or an identity policy names the bucket.
func (c *Caller) CanSee(b *Bucket) bool {
	var r policy.Request
	c.identify(b, &r)
	if has, _ := c.findGrant(b, policy.Any); has != 0 || b.Policy.NamesSender(&r) {
		return true
	}
	return c != nil && b.Owner != MailKey && slices.ContainsFunc(c.policies, func(p namedPolicy) bool {
		_, named := p.Folders(&r)
		return named && !p.denyOnly
	})
}

// Folders returns the sorted key prefixes in a bucket that the caller's identity policies and the bucket policy
// name for it. The empty prefix stands for the whole bucket. It is a starting point for browsing, and no decision.
func (c *Caller) Folders(b *Bucket) (prefixes []string) {
	var r policy.Request
	c.identify(b, &r)
	if has, _ := c.findGrant(b, policy.Read); has != 0 {
		return []string{""}
	}
	prefixes, _ = b.Policy.Folders(&r)
	for i := 0; c != nil && b.Owner != MailKey && i < len(c.policies); i++ {
		more, _ := c.policies[i].Folders(&r)
		if !c.policies[i].denyOnly {
			prefixes = append(prefixes, more...)
		}
	}
	slices.Sort(prefixes)
	return slices.Compact(prefixes)
}

// isPolicyAction reports whether an action reads or changes the bucket policy.
func isPolicyAction(a policy.Action) bool {
	return a == policy.GetBucketPolicy || a == policy.PutBucketPolicy || a == policy.DeleteBucketPolicy
}
