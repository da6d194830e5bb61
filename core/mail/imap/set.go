package imap

import (
	"math"

	"granary/core/mail"
)

// sequenceSet is an IMAP sequence set of message sequence numbers or UIDs, with * and $ not yet resolved.
type sequenceSet struct {
	uid   bool        // the numbers are UIDs
	saved bool        // the set is $, the saved search result (RFC 5182)
	fixed mail.UIDSet // the ranges that do not involve *
	// star is true if some range involves *. Together, these ranges cover the numbers between * and low and
	// between * and high.
	star      bool
	low, high mail.UID
}

// readSequenceSet parses a sequence set, whose numbers are UIDs if uid is true.
func (p *parser) readSequenceSet(uid bool) sequenceSet {
	s := sequenceSet{uid: uid, low: math.MaxUint32}
	s.saved = p.accept("$")
	if s.saved {
		return s
	}

	number := func() mail.UID { // returns 0 for *
		if p.accept("*") {
			return 0
		}
		return mail.UID(p.readNonZero())
	}

	var ranges []mail.UIDRange
	for more := true; more; more = p.accept(",") {
		a := number()
		b := a
		if p.accept(":") {
			b = number()
		}
		switch a, b = min(a, b), max(a, b); {
		case a > 0:
			ranges = append(ranges, mail.UIDRange{First: a, Last: b})
		case b > 0:
			s.low, s.high = min(s.low, b), max(s.high, b)
		}
		s.star = s.star || a == 0
	}
	s.fixed = mail.UnionRanges(ranges)
	return s
}

// isSingle reports whether the set consists of exactly one number or a lone *.
func (s *sequenceSet) isSingle() bool {
	if s.star {
		return len(s.fixed) == 0 && s.high == 0
	}
	return len(s.fixed) == 1 && s.fixed[0].First == s.fixed[0].Last
}

// starRange returns the range covered by the set's ranges that involve *, with last substituted for *.
func (s *sequenceSet) starRange(last mail.UID) mail.UIDRange {
	return mail.UIDRange{First: min(s.low, last), Last: max(s.high, last)}
}

// expandStar returns all numbers in the set, with last substituted for *.
func (s *sequenceSet) expandStar(last mail.UID) mail.UIDSet {
	if !s.star {
		return s.fixed
	}
	return mail.UnionRanges(append([]mail.UIDRange{s.starRange(last)}, s.fixed...))
}

// containsNumber is equivalent to s.expandStar(last).Has(n), but does not allocate.
func (s *sequenceSet) containsNumber(n, last mail.UID) bool {
	r := s.starRange(last)
	return (s.star && r.First <= n && n <= r.Last) || s.fixed.Has(n)
}

// partialRange is the range of results requested with PARTIAL (RFC 9394). The zero value selects all results.
type partialRange struct {
	first, last int64 // 1-based and inclusive; first <= last
	backwards   bool  // positions count from the last result
	text        string
}

// readPartialRange parses a PARTIAL range such as 1:50 or -1:-50.
func (p *parser) readPartialRange() (g partialRange) {
	start := p.rest
	g.backwards = p.accept("-")
	a := int64(p.readNonZero())
	p.expect(":")
	if g.backwards {
		p.expect("-")
	}
	b := int64(p.readNonZero())
	g.first = min(a, b)
	g.last = max(a, b)
	g.text = string(start[:len(start)-len(p.rest)])
	return g
}

// applyTo returns the results that fall within the range.
func (r partialRange) applyTo(results []int) []int {
	if r.first == 0 {
		return results
	}
	n := int64(len(results))
	from, to := min(r.first-1, n), min(r.last, n)
	if r.backwards {
		from, to = n-to, n-from
	}
	return results[from:to]
}
