package imap

import (
	"math"

	"granary/core/mail"
)

// set is a set of sequence numbers or UIDs, as a client wrote it.
type set struct {
	uid   bool        // the numbers are UIDs
	saved bool        // $, the result of a search (RFC 5182)
	fixed mail.UIDSet // the ranges without *
	// star says that there are ranges with *. Together they are the numbers from * to low and to high.
	star      bool
	low, high mail.UID
}

// set reads a set of sequence numbers, or of UIDs.
func (p *parser) set(uid bool) set {
	s := set{uid: uid, low: math.MaxUint32}
	if s.saved = p.accept("$"); s.saved {
		return s
	}
	if !uid && p.enabled.has(uidOnly) {
		p.refuse(errUIDRequired)
	}
	number := func() mail.UID { // 0 is *
		if p.accept("*") {
			return 0
		}
		return mail.UID(p.positive())
	}
	var ranges []mail.Range
	for more := true; more; more = p.accept(",") {
		a := number()
		b := a
		if p.accept(":") {
			b = number()
		}
		switch a, b = min(a, b), max(a, b); {
		case a > 0:
			ranges = append(ranges, mail.Range{First: a, Last: b})
		case b > 0:
			s.low, s.high = min(s.low, b), max(s.high, b)
		}
		s.star = s.star || a == 0
	}
	s.fixed = mail.Union(ranges)
	return s
}

// single reports whether the set is one number, or * alone.
func (s *set) single() bool {
	if s.star {
		return len(s.fixed) == 0 && s.high == 0
	}
	return len(s.fixed) == 1 && s.fixed[0].First == s.fixed[0].Last
}

// starRange returns the numbers of the ranges with *, which stands for last.
func (s *set) starRange(last mail.UID) mail.Range {
	return mail.Range{First: min(s.low, last), Last: max(s.high, last)}
}

// numbers returns all numbers of the set, where * stands for last.
func (s *set) numbers(last mail.UID) mail.UIDSet {
	if !s.star {
		return s.fixed
	}
	return mail.Union(append([]mail.Range{s.starRange(last)}, s.fixed...))
}

// has is numbers(last).Has(n).
func (s *set) has(n, last mail.UID) bool {
	r := s.starRange(last)
	return s.star && r.First <= n && n <= r.Last || s.fixed.Has(n)
}

// intersect returns the UIDs that are in both of two sets.
func intersect(a, b mail.UIDSet) (both mail.UIDSet) {
	for len(a) > 0 && len(b) > 0 {
		if first, last := max(a[0].First, b[0].First), min(a[0].Last, b[0].Last); first <= last {
			both = append(both, mail.Range{First: first, Last: last})
		}
		if a[0].Last < b[0].Last {
			a = a[1:]
		} else {
			b = b[1:]
		}
	}
	return both
}

// setOf returns the set of some ascending UIDs.
func setOf(uids []mail.UID) (s mail.UIDSet) {
	for _, uid := range uids {
		s = s.Add(uid)
	}
	return s
}

// page is a range of results (RFC 9394). Zero is all of them.
type page struct {
	first, last int64 // counted from 1; first <= last
	backwards   bool  // counted from the end
	text        string
}

// page reads a range such as 1:50 or -1:-50.
func (p *parser) page() (g page) {
	start := p.rest
	g.backwards = p.accept("-")
	a := int64(p.positive())
	if p.expect(":"); g.backwards {
		p.expect("-")
	}
	b := int64(p.positive())
	g.first, g.last, g.text = min(a, b), max(a, b), string(start[:len(start)-len(p.rest)])
	return g
}

// of returns the results that are on the page.
func (g page) of(results []int) []int {
	if g.first == 0 {
		return results
	}
	n := int64(len(results))
	from, to := min(g.first-1, n), min(g.last, n)
	if g.backwards {
		from, to = n-to, n-from
	}
	return results[from:to]
}
