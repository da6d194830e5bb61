package policy

import (
	"slices"
	"strings"
)

// FavorsName reports whether the policy may give access to whoever holds the name of a principal, other than by listing
// it in a Principal element. That is so if a NotPrincipal element exempts the name, if a condition on aws:username or
// aws:userid admits it, or if one of these variables selects resources for it. It errs on the side of true.
//
// id is the ID of an access key, user, group or role. p may be nil.
func (p *Policy) FavorsName(id string) bool {
	return p != nil && slices.ContainsFunc(p.statements, func(s statement) bool {
		return s.favorsName(&Request{Key: id})
	})
}

func (s *statement) favorsName(r *Request) bool {
	if s.principals.negated && s.principals.names(r) {
		return true
	}

	// A group sends no requests, so no variable has its name. Any other principal may join a group later.
	isGroup := func(id string) bool { return strings.HasPrefix(id, "group/") }
	mayApply := s.principals.contains(r) || slices.ContainsFunc(s.principals.keys, isGroup)
	if isGroup(r.Key) || !mayApply {
		return false
	}

	hasNameVariable := func(value string) bool {
		_, hasUserName := userName(r)
		value = strings.ToLower(value)
		return strings.Contains(value, "${aws:userid}") || (hasUserName && strings.Contains(value, "${aws:username}"))
	}
	for _, c := range s.conditions {
		if slices.ContainsFunc(c.values, hasNameVariable) {
			return true
		}
		// The listed names benefit from an Allow that requires them, and from a Deny of all others.
		if c.listsName(r) && s.deny == c.op.negated {
			return true
		}
	}
	return slices.ContainsFunc(s.resources.patterns, hasNameVariable)
}

// listsName reports whether the condition tests the sender's name, and has a value that matches it.
func (c *condition) listsName(r *Request) bool {
	testsName := c.key.name == "aws:username" || c.key.name == "aws:userid"
	if !testsName || c.op == nil {
		return false
	}
	name, ok := c.key.value(r)
	return ok && c.matchesValue(r, name) != c.op.negated
}
