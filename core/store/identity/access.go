package identity

import (
	"slices"

	"granary/core/s3/policy"
)

// Identify fills in the sender and the bucket of a request.
func (c *Caller) Identify(bucket string, r *policy.Request) {
	r.Bucket = bucket
	r.Key = string(c.ID())
	r.Aliases = nil
	r.PossibleGroups = nil
	if c != nil {
		r.Aliases, r.PossibleGroups = c.aliases, c.possibleGroups
	}
}

// HasPolicies reports whether an identity policy or a limit applies to the caller.
func (c *Caller) HasPolicies() bool { return c != nil && len(c.policies)+len(c.limits) > 0 }

// EvaluatePolicies evaluates the caller's limits and identity policies. It returns the rule that refuses the
// request, or else the first statement of an identity policy that allows it, if any.
// explicit is set if the rule is a Deny statement, which takes precedence over a limit that lacks an Allow.
func (c *Caller) EvaluatePolicies(r *policy.Request) (allowedBy, refusedBy string, explicit bool) {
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

// ActsAs reports whether an ID is that of the caller's principal, access key or one of its groups. It is false
// if that row has replaced the incarnation with the given Lifetime.End.
func (c *Caller) ActsAs(id KeyID, end uint64) bool {
	if id != c.Principal.ID && !slices.Contains(c.aliases, string(id)) {
		return false
	}
	return !slices.ContainsFunc(c.rows, func(row namedRow) bool { return row.id == id && row.hasReached(end) })
}

// HasLimits reports whether the limit of a key, a share link or a session policy narrows the caller's rights.
func (c *Caller) HasLimits() bool { return len(c.limits) > 0 }

// NeedsUploadHeaders reports whether a policy of the caller depends on policy.Request.UploadHeaders.
func (c *Caller) NeedsUploadHeaders() bool {
	needs := func(p namedPolicy) bool { return p.NeedsUploadHeaders() }
	return c != nil && (slices.ContainsFunc(c.policies, needs) || slices.ContainsFunc(c.limits, needs))
}

// MayRefuseReads reports whether a policy or limit of the caller could refuse to read or list anything in r.Bucket.
func (c *Caller) MayRefuseReads(r *policy.Request) bool {
	return slices.ContainsFunc(c.policies, func(p namedPolicy) bool { return p.MayDenyReads(r) }) ||
		slices.ContainsFunc(c.limits, func(p namedPolicy) bool { return p.MayLimitReads(r) })
}

// Folders combines the results of policy.Policy.Folders for the caller's identity policies.
func (c *Caller) Folders(r *policy.Request) (prefixes []string, named bool) {
	for i := 0; c != nil && i < len(c.policies); i++ {
		if p := c.policies[i]; !p.denyOnly {
			more, ok := p.Folders(r)
			prefixes, named = append(prefixes, more...), named || ok
		}
	}
	return prefixes, named
}

// Prefixes combines the results of policy.Policy.Prefixes for the caller's identity policies and limits.
func (c *Caller) Prefixes(r *policy.Request) (prefixes []string) {
	if c == nil {
		return nil
	}
	for _, p := range slices.Concat(c.policies, c.limits) {
		prefixes = append(prefixes, p.Prefixes(r)...)
	}
	return prefixes
}

// MayConfigure reports whether policy.Policy.MayConfigure holds for one of the caller's identity policies.
func (c *Caller) MayConfigure(r *policy.Request) bool {
	return slices.ContainsFunc(c.policies, func(p namedPolicy) bool { return !p.denyOnly && p.MayConfigure(r) })
}

// BucketPatterns combines the results of policy.Policy.BucketPatterns for the caller's identity policies.
func (c *Caller) BucketPatterns(r *policy.Request) (patterns []string) {
	for i := 0; c != nil && i < len(c.policies); i++ {
		if p := c.policies[i]; !p.denyOnly {
			patterns = append(patterns, p.BucketPatterns(r)...)
		}
	}
	slices.Sort(patterns)
	return slices.Compact(patterns)
}
