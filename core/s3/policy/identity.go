package policy

import (
	"slices"
	"strings"
)

// ParseIdentity parses and validates an identity policy: the policy of a user, group, role or access key, or a
// session policy. Unlike a bucket policy it has no Principal, may name any bucket, and may use s3:CreateBucket,
// s3:ListAllMyBuckets and the actions of K2V. Actions and resources of other services are accepted and match
// nothing, because Iceberg catalogs and MinIO put them in their policies. The exception is an action that issues
// credentials; see AllowsIssuing and DeniesIssuing.
//
// Errors: ErrMalformed.
func ParseIdentity(document string) (*Policy, error) {
	return parse(parser{identity: true}, document, SizeMax)
}

// ParseIdentityOrDenyAll is like ParseOrDenyAll, for a document that ParseIdentity accepted earlier.
func ParseIdentityOrDenyAll(document string) *Policy { return parseOrDenyAll(document, ParseIdentity) }

// isForeignAction reports whether a lower-case action pattern names a service other than S3 and K2V.
func isForeignAction(pattern string) bool {
	service, _, ok := strings.Cut(pattern, ":")
	return ok && service != "" && service != "s3" && service != "k2v" && !strings.ContainsAny(service, "*? ")
}

// classifyStatement reports whether the actions of a statement may apply to buckets or their content, and whether
// they may apply to the issuing of credentials.
func (ps *parser) classifyStatement(o jsonObject) (onData, onCredentials bool) {
	at := slices.IndexFunc(o, func(m jsonMember) bool { return m.name == "Action" })
	if at < 0 || !ps.identity {
		return true, ps.identity
	}
	for _, v := range asList(o[at].value) {
		name, _ := v.(string)
		for _, a := range ps.matchingActions(strings.ToLower(name)) {
			onData, onCredentials = onData || a.kind != onIdentity, onCredentials || a.kind == onIdentity
		}
	}
	return onData, onCredentials
}

// iamPrefix is the prefix of the ARNs of users and roles, which continue with an account ID.
const iamPrefix = "arn:aws:iam::"

// withoutAccount removes the account ID from the ARN of a user or role, because a cluster answers to every account
// ID. It returns other resources unchanged.
func withoutAccount(resource string) string {
	if rest, ok := strings.CutPrefix(resource, iamPrefix); ok {
		return iamPrefix + strings.TrimLeft(rest, "0123456789")
	}
	return resource
}

// DeniesIssuing returns the name of a statement that denies r.Action, which issues credentials for the identity
// role/NAME or user/NAME, or "" if there is none. If always is set, statements with a condition do not count.
//
// AssumeRole is signed by the policy's subject, so "*" and NotAction cover it, as at AWS. For the other actions a
// statement must name the service: a role that is denied everything except reading can still be assumed.
func (p *Policy) DeniesIssuing(r *Request, identity string, always bool) (decidedBy string) {
	if p.unparsable {
		return unparsableName
	}
	for i := range p.statements {
		s := &p.statements[i]
		if !s.deny {
			continue
		}
		if always && len(s.conditions) > 0 {
			continue
		}
		action := strings.ToLower(string(r.Action))
		named := !s.actions.negated && slices.ContainsFunc(s.actions.patterns,
			func(pattern string) bool { return isForeignAction(pattern) && r.matcher.match(pattern, action) })
		mayCoverAction := named || r.Action == AssumeRole
		applies := mayCoverAction && s.appliesTo(r, action, iamPrefix+":"+identity)
		isUndecided := r.matcher.steps > stepsMax // matching was cut short, so the denial may apply
		if applies || isUndecided {
			return s.displayName(i)
		}
	}
	return ""
}

// isIdentityResource reports whether a resource pattern is valid in an identity policy.
func isIdentityResource(pattern string) bool {
	isOfOtherService := strings.HasPrefix(pattern, "arn:") && !strings.Contains(pattern, ":s3:")
	return pattern == "*" || strings.HasPrefix(pattern, arnPrefix) || isOfOtherService
}

// folderActions are the actions, in lower case, that give access to the content of a bucket.
var folderActions = []string{"s3:getobject", "s3:putobject", "s3:listbucket", "k2v:read", "k2v:write"}

// Folders returns the key prefixes in r.Bucket that the Allow statements for the sender of r name, each up
// to its last slash before the first wildcard. The empty prefix stands for the whole bucket. named is set if a
// statement names the bucket or any object in it. Conditions are ignored, so the result is only
// suitable for navigation.
func (p *Policy) Folders(r *Request) (prefixes []string, named bool) {
	if p == nil {
		return nil, false
	}
	for _, s := range p.statements {
		if !s.allowsAny(r, folderActions) {
			continue
		}
		if s.resources.negated {
			if !s.excludesBucket(r) {
				prefixes, named = append(prefixes, ""), true
			}
			continue
		}

		for _, pattern := range s.resources.patterns {
			pattern, ok := expandVariables(pattern, r, true)
			bucket, key, hasKey := strings.Cut(pattern, "/")
			if !ok || !r.matcher.match(bucket, arnPrefix+r.Bucket) {
				continue
			}
			named = true
			if hasKey || strings.HasSuffix(bucket, "*") {
				key = key[:strings.IndexAny(key+"*", "*?")]
				prefixes = append(prefixes, wildcardShower.Replace(key[:strings.LastIndex(key, "/")+1]))
			}
		}
	}
	return prefixes, named
}

// excludesBucket reports whether the NotResource element of a statement leaves none of its folder actions anything
// in r.Bucket to apply to.
func (s *statement) excludesBucket(r *Request) bool {
	arn := arnPrefix + r.Bucket
	excludesObjects := slices.ContainsFunc(s.resources.patterns, func(pattern string) bool {
		// A pattern that matches the empty key and ends in a wildcard matches every key.
		pattern, ok := expandVariables(pattern, r, true)
		return ok && strings.HasSuffix(pattern, "*") && r.matcher.match(pattern, arn+"/")
	})
	applies := slices.ContainsFunc(folderActions, func(action string) bool {
		if strings.HasSuffix(action, "object") {
			return s.actions.contains(r, action) && !excludesObjects
		}
		return s.actions.contains(r, action) && s.resources.contains(r, arn)
	})
	return !applies || r.matcher.steps > stepsMax
}

// allowsAny reports whether the statement allows the sender of r one of the lower-case actions, on any resource.
func (s *statement) allowsAny(r *Request, actions []string) bool {
	return !s.deny && s.principals.contains(r) &&
		slices.ContainsFunc(actions, func(action string) bool { return s.actions.contains(r, action) })
}

// lastingActions make the bucket settings that can go on exposing or deleting data without their author.
var lastingActions = []string{"s3:putbucketpolicy", "s3:putbucketacl", "s3:putbucketownershipcontrols",
	"s3:putlifecycleconfiguration", "s3:putbucketnotification", "s3:putbucketwebsite"}

// MayConfigure reports whether an Allow statement lets the sender of r give r.Bucket a policy, an ACL, lifecycle rules,
// notifications or a website. Conditions and Deny statements are ignored, so the result must not authorize a request.
func (p *Policy) MayConfigure(r *Request) bool {
	return p != nil && slices.ContainsFunc(p.statements, func(s statement) bool {
		return s.allowsAny(r, lastingActions) && s.resources.contains(r, arnPrefix+r.Bucket)
	})
}

// BucketPatterns returns patterns that cover at least the buckets that Folders reports as named for the sender of
// r, and those of MayConfigure. Each is a bucket name, or a prefix followed by "*".
func (p *Policy) BucketPatterns(r *Request) (patterns []string) {
	if p == nil {
		return nil
	}
	for _, s := range p.statements {
		if !s.allowsAny(r, folderActions) && !s.allowsAny(r, lastingActions) {
			continue
		}
		if s.resources.negated {
			return []string{"*"}
		}

		for _, pattern := range s.resources.patterns {
			pattern, ok := expandVariables(pattern, r, true)
			if !ok {
				continue
			}
			arn, _, _ := strings.Cut(pattern, "/")
			wildcard := strings.IndexAny(arn, "*?")
			if wildcard >= 0 {
				arn = arn[:wildcard] + "*"
			}
			if name, ok := strings.CutPrefix(arn, arnPrefix); ok {
				patterns = append(patterns, name)
			} else if wildcard >= 0 && strings.HasPrefix(arnPrefix, arn[:wildcard]) {
				return []string{"*"}
			}
		}
	}
	return patterns
}

// MayLimitReads reports whether the policy, used as a limit, could keep the sender of r from reading or listing
// anything in r.Bucket. The answer is conservative, like that of MayDenyReads.
func (p *Policy) MayLimitReads(r *Request) bool {
	bucket := arnPrefix + r.Bucket
	for _, action := range readActions {
		covering := []string{"*", arnPrefix + "*", bucket + "/*"}
		if strings.HasPrefix(action, "s3:list") {
			covering[2] = bucket
		}
		if !slices.ContainsFunc(p.statements, func(s statement) bool {
			return !s.deny && len(s.conditions) == 0 && !s.resources.negated && s.actions.contains(r, action) &&
				slices.ContainsFunc(s.resources.patterns, func(p string) bool { return slices.Contains(covering, p) })
		}) {
			return true
		}
	}
	return p.MayDenyReads(r)
}
