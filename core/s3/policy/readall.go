package policy

import "slices"

// readActions are the actions, in lower case, that together give access to all content of a bucket.
var readActions = []string{"s3:getobject", "s3:getobjectversion", "s3:listbucket", "s3:listbucketversions"}

// MayDenyReads reports whether the policy could deny the sender of r to read or list any object or version. Only
// its IDs, its peer and r.TLS are used. The answer is conservative: a Deny statement counts regardless of its
// resources, and of all conditions except those on the connection. A nil policy denies nothing.
func (p *Policy) MayDenyReads(r *Request) bool {
	if p == nil {
		return false
	}
	denies := slices.ContainsFunc(p.statements, func(s statement) bool {
		reads := func(action string) bool { return s.actions.contains(r, action) }
		exempts := func(c condition) bool {
			return (c.key.name == "aws:SourceIp" || c.key.name == "aws:SecureTransport") && !s.isConditionMet(&c, r)
		}
		return s.deny && s.appliesToSender(r) && slices.ContainsFunc(readActions, reads) &&
			!slices.ContainsFunc(s.conditions, exempts)
	})
	return denies || p.unparsable || r.matcher.steps > stepsMax
}
