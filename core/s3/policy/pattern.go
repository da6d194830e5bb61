package policy

import "strings"

// stepsMax limits the byte comparisons for one request to about a millisecond of work. A single match can
// take the product of the pattern and text lengths.
const stepsMax = 1 << 20

// wildcardMatcher matches wildcard patterns and counts its steps. Its results are invalid once the count exceeds
// stepsMax.
type wildcardMatcher struct{ steps int }

// Match reports whether s matches a pattern, in which * stands for any text and ? for any byte. It expands
// no variables.
func Match(pattern, s string) bool { return new(wildcardMatcher).match(pattern, s) }

func (m *wildcardMatcher) match(pattern, s string) bool {
	head, rest, wild := strings.Cut(pattern, "*")
	if !wild {
		return len(s) == len(pattern) && m.matchPrefix(pattern, s)
	}
	if !m.matchPrefix(head, s) {
		return false
	}

	s = s[len(head):]
	for {
		var piece string
		piece, rest, wild = strings.Cut(rest, "*")
		if !wild {
			return len(piece) <= len(s) && m.matchPrefix(piece, s[len(s)-len(piece):])
		}
		// The leftmost match is always best, because it leaves the most text for the rest of the pattern.
		for !m.matchPrefix(piece, s) {
			if len(s) <= len(piece) || m.steps > stepsMax {
				return false
			}
			s = s[1:]
		}
		s = s[len(piece):]
	}
}

// matchPrefix reports whether a prefix of s matches a pattern that contains no *.
func (m *wildcardMatcher) matchPrefix(pattern, s string) bool {
	if len(s) < len(pattern) {
		return false
	}
	for i := range len(pattern) {
		m.steps++
		if pattern[i] != '?' && showWildcard(pattern[i]) != s[i] {
			return false
		}
	}
	return true
}

// showWildcard returns the character that a byte of an expanded pattern stands for.
func showWildcard(b byte) byte {
	switch b {
	case literalStar[0]:
		return '*'
	case literalQuestion[0]:
		return '?'
	}
	return b
}

// patternSet is the set of strings that match any of its patterns or, if negated, none of them.
type patternSet struct {
	negated  bool
	patterns []string
}

// contains reports whether s is in the set. r supplies the variables in the patterns, and counts the steps.
func (ps *patternSet) contains(r *Request, s string) bool {
	for _, p := range ps.patterns {
		if p, ok := expandVariables(p, r, true); ok && r.matcher.match(p, s) {
			return !ps.negated
		}
	}
	return ps.negated
}
