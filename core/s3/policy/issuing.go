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
func (ps *parser) parseForeignScope(o jsonObject, s *statement) {
	lenient := parser{identity: true, allowsVariables: ps.allowsVariables}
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

// CheckOwnActions refuses statements about share links that would not have the intended effect. It is only for
// policies that an operator submits, because those that version 0.1 has stored or backed up must stay valid.
//
// Errors: ErrMalformed.
func (p *Policy) CheckOwnActions() error {
	for i, s := range p.statements {
		for _, pattern := range s.actions.patterns {
			if problem := s.findShareLinkProblem(pattern); problem != "" {
				return fmt.Errorf("%w: %s: %.80q %s", ErrMalformed, s.displayName(i), pattern, problem)
			}
		}
	}
	return nil
}

// findShareLinkProblem implements CheckOwnActions for one action pattern. It returns "" if there is no problem.
func (s *statement) findShareLinkProblem(pattern string) string {
	action := actionInfo{name: CreateShareLink, kind: onIdentity}
	users := 0 // the resources that can match a user
	for _, resource := range s.resources.patterns {
		if action.acceptsResource(resource) && !strings.Contains(resource, ":group/") &&
			!strings.Contains(resource, ":role/") {
			users++
		}
	}

	switch {
	case !strings.HasPrefix(pattern, ownService) && !strings.HasSuffix(pattern, ":createsharelink"):
		return ""
	case !Match(pattern, strings.ToLower(string(action.name))):
		return "is no action: want " + string(action.name)
	case !s.deny || s.actions.negated:
		return ""
	case s.resources.negated && users < len(s.resources.patterns), !s.resources.negated && users == 0:
		return "applies to users, and not to buckets, groups or roles: use the Resource * in the policy of a user or " +
			"group, or block public access to the bucket"
	case slices.ContainsFunc(s.conditions, func(c condition) bool { return strings.HasPrefix(c.key.name, "s3:") }):
		return "cannot depend on the condition keys of S3"
	}
	return ""
}
