package policy

import (
	"fmt"
	"slices"
	"strings"
)

// These actions issue credentials too. They are not in actionTable, because version 0.1 accepted any statement about
// them, and a stored policy that stopped being valid would deny everything.
const (
	GetSessionToken Action = "sts:GetSessionToken"
	CreateShareLink Action = ownService + "CreateShareLink"
)

// ownService is the prefix of the actions that AWS does not have. No wildcard in an existing policy, such as s3:* or
// iam:*, covers them.
const ownService = "granary:"

// parseForeignScope parses the resources and conditions of a statement that may use those of other services, and
// is valid regardless. If they cannot be evaluated, an Allow applies to no request and a Deny to all.
func (r *parser) parseForeignScope(o jsonObject, s *statement) {
	lenient := parser{identity: true, allowsVariables: r.allowsVariables}
	for _, m := range o {
		switch m.name {
		case "Resource", "NotResource":
			s.resources = patternSet{negated: m.name != "Resource", patterns: lenient.parseResources(m)}
		case "Condition":
			s.conditions = lenient.parseConditions(m.value)
		}
	}
	if len(lenient.problems) > 0 {
		s.resources, s.conditions = patternSet{negated: s.deny}, nil
	}
}

// AllowsIssuing reports whether an Allow statement covers r.Action for the identity role/NAME. It does not consider
// Deny statements; see DeniesIssuing.
func (p *Policy) AllowsIssuing(r *Request, identity string, ignoreConditions bool) bool {
	action := strings.ToLower(string(r.Action))
	return slices.ContainsFunc(p.statements, func(s statement) bool {
		if ignoreConditions {
			s.conditions = nil
		}
		return !s.deny && s.appliesTo(r, action, iamPrefix+":"+identity) && r.matcher.steps <= stepsMax
	})
}

// CheckOwnActions reports whether a policy names any action with the prefix "granary:". It is for policies that are
// about to be stored, and refuses statements about these actions that would have no effect.
//
// Errors: ErrMalformed.
func (p *Policy) CheckOwnActions() (found bool, err error) {
	action := actionInfo{name: CreateShareLink, kind: onIdentity}
	for i, s := range p.statements {
		for _, pattern := range s.actions.patterns {
			if !strings.HasPrefix(pattern, ownService) {
				continue
			}
			switch found = true; {
			case !matchPattern(pattern, strings.ToLower(string(action.name))):
				return true, fmt.Errorf("%w: %s: %.80q is no action: want %s", ErrMalformed, s.displayName(i), pattern,
					action.name)
			case s.deny && !s.actions.negated && (s.resources.negated && slices.ContainsFunc(s.resources.patterns,
				func(resource string) bool { return !action.acceptsResource(resource) }) ||
				!s.resources.negated && !slices.ContainsFunc(s.resources.patterns, action.acceptsResource)):
				return true, fmt.Errorf("%w: %s: %s applies to users, and not to buckets: use the Resource *, or "+
					"block public access to the bucket", ErrMalformed, s.displayName(i), action.name)
			}
		}
	}
	return found, nil
}
