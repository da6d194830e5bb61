package policy

import "strings"

// stepsMax bounds the bytes that are compared for one request: about a millisecond. One match may need the
// product of both lengths.
const stepsMax = 1 << 20

// matcher counts the steps of matches. Beyond stepsMax its results are not valid.
type matcher struct{ steps int }

// match reports whether s matches a pattern, in which * stands for any text and ? for any byte.
func match(pattern, s string) bool { return new(matcher).match(pattern, s) }

func (m *matcher) match(pattern, s string) bool {
	head, rest, wild := strings.Cut(pattern, "*")
	if !wild {
		return len(s) == len(pattern) && m.like(pattern, s)
	}
	if !m.like(head, s) {
		return false
	}
	s = s[len(head):]
	for {
		var piece string
		if piece, rest, wild = strings.Cut(rest, "*"); !wild {
			return len(piece) <= len(s) && m.like(piece, s[len(s)-len(piece):])
		}
		// The first match is the best one: it leaves the most text for the following parts.
		for !m.like(piece, s) {
			if len(s) <= len(piece) || m.steps > stepsMax {
				return false
			}
			s = s[1:]
		}
		s = s[len(piece):]
	}
}

// like reports whether s begins with a pattern without *.
func (m *matcher) like(pattern, s string) bool {
	if len(s) < len(pattern) {
		return false
	}
	for i := range len(pattern) {
		if m.steps++; pattern[i] != '?' && pattern[i] != s[i] {
			return false
		}
	}
	return true
}

// set is a list of patterns, or with not everything but what they fit.
type set struct {
	not      bool
	patterns []string
}

// has reports whether s is in the set.
func (t *set) has(m *matcher, s string) bool {
	for _, p := range t.patterns {
		if m.match(p, s) {
			return !t.not
		}
	}
	return t.not
}
