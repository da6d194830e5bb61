package policy

import (
	"slices"
	"strings"
)

// Bound makes a Request stand for many: all requests of its sender and action for the keys, or the listings, in one
// range. A range holds what starts with one of the policies' Prefixes, and with no longer one. What differs among those
// requests, such as their address or the rest of their key, is assumed to be in their favor or against them.
type Bound uint8

// The bounds.
const (
	// Exact evaluates a single request.
	Exact Bound = iota
	// LowerBound allows only if every request of the range is allowed.
	LowerBound
	// UpperBound allows if any request of the range may be allowed.
	UpperBound
)

// prefixKey is the condition key that holds the prefix of a listing.
const prefixKey = "s3:prefix"

// Prefixes returns the key prefixes in r.Bucket at which the effect of the policy on the sender of r can change.
func (p *Policy) Prefixes(r *Request) (prefixes []string) {
	add := func(patterns []string, before string) {
		for _, pattern := range patterns {
			pattern, isExpanded := expandVariables(pattern, r, true)
			if prefix, ok := strings.CutPrefix(literalPrefix(pattern), before); ok && isExpanded {
				prefixes = append(prefixes, prefix)
			}
		}
	}
	for i := 0; p != nil && i < len(p.statements); i++ {
		s := &p.statements[i]
		if !s.appliesToSender(r) {
			continue
		}
		add(s.resources.patterns, arnPrefix+r.Bucket+"/")
		for _, c := range s.conditions {
			if c.matchesListedPrefix() {
				add(c.values, "")
			}
		}
	}
	return prefixes
}

// literalPrefix returns the text before the first wildcard of an expanded pattern.
func literalPrefix(pattern string) string {
	return wildcardShower.Replace(pattern[:strings.IndexAny(pattern+"*", "*?")])
}

func (c *condition) matchesListedPrefix() bool {
	return c.key.name == prefixKey && c.op != nil && c.op.name == "StringLike"
}

// appliesToRange is the part of appliesTo that matches resources and conditions, for a request with a Bound.
func (s *statement) appliesToRange(r *Request) bool {
	// A statement that applies to only a part of the range counts if that moves the result toward the bound.
	countsPart := (r.Bound == UpperBound) != s.deny
	bucket := arnPrefix + r.Bucket
	if r.Action.IsObjectAction() {
		isListed := matchRange(r, s.resources.patterns, bucket+"/"+r.Object, countsPart != s.resources.negated)
		if isListed == s.resources.negated {
			return false
		}
	} else if !s.resources.contains(r, bucket) {
		return false
	}

	return !slices.ContainsFunc(s.conditions, func(c condition) bool {
		if c.matchesListedPrefix() && r.Action.isListing() {
			return !matchRange(r, c.values, r.Object, countsPart)
		}
		return !countsPart
	})
}

// matchRange reports whether one of the patterns matches the whole range with a prefix or, if countsPart is set, may
// match a part of it.
func matchRange(r *Request, patterns []string, prefix string, countsPart bool) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		pattern, isExpanded := expandVariables(pattern, r, true)
		switch {
		case !isExpanded:
			return false
		case !countsPart:
			return strings.HasSuffix(pattern, "*") && r.matcher.match(pattern, prefix)
		case !strings.ContainsAny(pattern, "*?"):
			return prefix == literalPrefix(pattern)
		}
		return strings.HasPrefix(prefix, literalPrefix(pattern))
	})
}
