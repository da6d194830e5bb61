package policy

import (
	"slices"
	"strings"
)

// ParseIdentity parses and validates an identity policy: the policy of a user, group, role or access key, or a
// session policy. Unlike a bucket policy it has no Principal, may name any bucket, and may use s3:CreateBucket,
// s3:ListAllMyBuckets and the actions of K2V. Actions and resources of other services are accepted and match
// nothing, because Iceberg catalogs and MinIO put them in their policies.
//
// Errors: ErrMalformed.
func ParseIdentity(document string) (*Policy, error) { return parse(parser{identity: true}, document) }

// ParseIdentityOrDenyAll is like ParseOrDenyAll, for a document that ParseIdentity accepted earlier.
func ParseIdentityOrDenyAll(document string) *Policy {
	if document == "" {
		return nil
	}
	p, err := ParseIdentity(document)
	if err != nil {
		return &Policy{document: document, unparsable: true}
	}
	return p
}

// isForeignAction reports whether a lower-case action pattern names a service other than S3 and K2V.
func isForeignAction(pattern string) bool {
	service, _, ok := strings.Cut(pattern, ":")
	return ok && service != "" && service != "s3" && service != "k2v" && !strings.ContainsAny(service, "*? ")
}

// isForeignStatement reports whether all actions of a statement belong to other services. Such a statement
// never applies, so it needs no Resource, and its conditions may use the keys of those services.
func isForeignStatement(o jsonObject) bool {
	at := slices.IndexFunc(o, func(m jsonMember) bool { return m.name == "Action" })
	return at >= 0 && !slices.ContainsFunc(asList(o[at].value), func(v any) bool {
		name, _ := v.(string)
		return !isForeignAction(strings.ToLower(name))
	})
}

// isIdentityAction reports whether a lower-case action pattern is valid in an identity policy.
func isIdentityAction(pattern string) bool {
	return isForeignAction(pattern) ||
		slices.ContainsFunc(lowerActionNames, func(name string) bool { return matchPattern(pattern, name) })
}

// isIdentityResource reports whether a resource pattern is valid in an identity policy.
func isIdentityResource(pattern string) bool {
	return pattern == "*" || strings.HasPrefix(pattern, arnPrefix) ||
		strings.HasPrefix(pattern, "arn:") && !strings.Contains(pattern, ":s3:")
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
		if s.deny || !s.principals.contains(r) || !slices.ContainsFunc(folderActions,
			func(action string) bool { return s.actions.contains(r, action) }) {
			continue
		}
		if s.resources.negated {
			prefixes, named = append(prefixes, ""), true
			continue
		}
		for _, pattern := range s.resources.patterns {
			pattern, ok := expandVariables(pattern, r, true)
			bucket, key, hasKey := strings.Cut(pattern, "/")
			if !ok || !r.matcher.match(bucket, arnPrefix+r.Bucket) {
				continue
			}
			if named = true; hasKey || strings.HasSuffix(bucket, "*") {
				key = key[:strings.IndexAny(key+"*", "*?")]
				prefixes = append(prefixes, wildcardShower.Replace(key[:strings.LastIndex(key, "/")+1]))
			}
		}
	}
	return prefixes, named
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
