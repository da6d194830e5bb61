package mail

import (
	"cmp"
	"slices"
	"sort"
	"strconv"
	"strings"
)

// UID is the number of a message in its mailbox. Zero is none.
type UID uint32

// Range has the UIDs from First to Last, both included.
type Range struct {
	_           struct{} `cbor:",toarray"`
	First, Last UID
}

// UIDSet is a list of ascending ranges that do not overlap.
type UIDSet []Range

// Add returns the set with one more UID, which must be above all that it has.
func (s UIDSet) Add(uid UID) UIDSet {
	if n := len(s); n > 0 && s[n-1].Last+1 == uid {
		s[n-1].Last = uid
		return s
	}
	return append(s, Range{First: uid, Last: uid})
}

// Has reports whether the set has a UID.
func (s UIDSet) Has(uid UID) bool { return s.meets(uid, uid) }

// meets reports whether the set has any UID from first to last.
func (s UIDSet) meets(first, last UID) bool {
	i := sort.Search(len(s), func(i int) bool { return s[i].Last >= first })
	return i < len(s) && s[i].First <= last
}

// Union returns the set of all UIDs in ranges, which may have any order. It reorders the ranges.
func Union(ranges []Range) (set UIDSet) {
	slices.SortFunc(ranges, func(a, b Range) int { return cmp.Compare(a.First, b.First) })
	for _, r := range ranges {
		if n := len(set); n > 0 && uint64(r.First) <= uint64(set[n-1].Last)+1 {
			set[n-1].Last = max(set[n-1].Last, r.Last)
		} else {
			set = append(set, r)
		}
	}
	return set
}

// String returns the set as IMAP writes it: 1:3,7.
func (s UIDSet) String() string {
	texts := make([]string, len(s))
	for i, r := range s {
		if texts[i] = strconv.FormatUint(uint64(r.First), 10); r.Last > r.First {
			texts[i] += ":" + strconv.FormatUint(uint64(r.Last), 10)
		}
	}
	return strings.Join(texts, ",")
}

// without returns the UIDs of a set that another one does not have.
func without(set, other UIDSet) (rest UIDSet) {
	for _, r := range set {
		from := uint64(r.First)
		for _, o := range other {
			if uint64(o.First) > from && from <= uint64(r.Last) {
				rest = append(rest, Range{First: UID(from), Last: min(o.First-1, r.Last)})
			}
			from = max(from, uint64(o.Last)+1)
		}
		if from <= uint64(r.Last) {
			rest = append(rest, Range{First: UID(from), Last: r.Last})
		}
	}
	return rest
}
