package policy

import (
	"slices"
	"strings"
)

// matchesAny reports whether a pattern matches any of the names.
func matchesAny(pattern string, names []string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return Match(pattern, name) })
}

// matchingActions returns the actions that match a lower-case pattern, among those that the policy can govern.
func (ps *parser) matchingActions(pattern string) (list []*actionInfo) {
	for i, name := range lowerActionNames {
		a := &actionTable[i]
		ofBucket := (a.kind == onBucket || a.kind == onObject) && !a.name.IsK2V()
		if (ps.identity || ofBucket) && Match(pattern, name) {
			list = append(list, a)
		}
	}
	return list
}

// checkAction validates one value of the Action or NotAction element of a statement. A value that matches no request
// is harmless where it would allow something. Elsewhere it must not leave its author with a false sense of safety.
func (ps *parser) checkAction(element, name string, deny bool) {
	pattern, negated := strings.ToLower(name), element == "NotAction"
	service, _, _ := strings.Cut(pattern, ":")
	if len(ps.matchingActions(pattern)) > 0 {
		return
	}
	if !ps.identity && service != "s3" {
		ps.addProblem("%s: %.80q is no action of S3 on a bucket or an object", element, name)
		return
	}
	if matchesAny(pattern, absentActions) {
		return
	}

	for _, a := range unenforcedActions {
		if Match(pattern, a.name) {
			if restricts := deny != negated; restricts {
				ps.addProblem("%s: %.80q cannot restrict anything: %s", element, name, a.advice)
			}
			return
		}
	}

	switch {
	case !ps.identity:
		ps.addProblem("%s: %.80q is no action of S3 on a bucket or an object", element, name)
	case !isForeignAction(pattern):
		ps.addProblem("%s: %.80q is no action of S3 or K2V", element, name)
	case (deny || negated) && (service == "sts" || hasMisspeltService(pattern)):
		ps.addProblem("%s: %.80q is no action of S3, K2V or STS", element, name)
	}
}

// hasMisspeltService reports whether a lower-case action is one of granary's under another short prefix, such as
// s4:getobject. The real services that share names with S3, such as s3express and glacier, have longer prefixes, and
// nearly all services have a TagResource.
func hasMisspeltService(pattern string) bool {
	service, name, _ := strings.Cut(pattern, ":")
	return len(service) <= len("k2v") && name != "tagresource" &&
		slices.ContainsFunc(lowerActionNames, func(own string) bool { return strings.HasSuffix(own, ":"+name) })
}

// checkDenyHasResources checks that each action in a Deny statement of an identity policy has a resource of its
// kind. For example, K2V applies to the bucket, so denying it on bucket/* would have no effect.
func (ps *parser) checkDenyHasResources(s *statement) {
	if !s.deny || s.actions.negated || s.resources.negated || len(s.resources.patterns) == 0 {
		return
	}
	hasResource := func(a *actionInfo) bool { return slices.ContainsFunc(s.resources.patterns, a.acceptsResource) }
	for _, pattern := range s.actions.patterns {
		if actions := ps.matchingActions(pattern); len(actions) > 0 && !slices.ContainsFunc(actions, hasResource) {
			example := [...]string{
				onService:  "*",
				onBucket:   arnPrefix + "BUCKET",
				onObject:   arnPrefix + "BUCKET/*",
				onIdentity: "*",
			}[actions[0].kind]
			ps.addProblem("the Deny of %s would have no effect on any Resource: add one such as %s", actions[0].name,
				example)
		}
	}
}

// acceptsResource reports whether a resource pattern can match the resource of a request for the action.
func (a *actionInfo) acceptsResource(pattern string) bool {
	canStartWith := func(prefix string) bool {
		wildcard := strings.IndexAny(pattern, "*?")
		return strings.HasPrefix(pattern, prefix) || (wildcard >= 0 && strings.HasPrefix(prefix, pattern[:wildcard]))
	}
	switch {
	case a.name == ListAllMyBuckets:
		return Match(pattern, arnPrefix)
	case a.kind == onIdentity:
		return canStartWith(iamPrefix)
	case a.kind == onObject:
		return canStartWith(arnPrefix) && strings.ContainsAny(pattern, "/*?")
	}
	return canStartWith(arnPrefix) && !strings.Contains(pattern, "/")
}
