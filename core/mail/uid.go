package mail

import (
	"cmp"
	"slices"
	"sort"
	"strconv"
	"strings"
)

// UID is the IMAP unique identifier of a message within its mailbox. Zero is not a valid UID.
type UID uint32

// UIDRange is the inclusive range of UIDs from First to Last.
type UIDRange struct {
	_           struct{} `cbor:",toarray"`
	First, Last UID
}

// UIDSet is a set of UIDs, represented as sorted, non-overlapping ranges.
type UIDSet []UIDRange

// Add returns the set extended by uid, which must be higher than every UID in the set. Like append, it may
// modify the receiver's memory.
func (s UIDSet) Add(uid UID) UIDSet {
	if n := len(s); n > 0 && s[n-1].Last+1 == uid {
		s[n-1].Last = uid
		return s
	}
	return append(s, UIDRange{First: uid, Last: uid})
}

// UIDSetOf converts an ascending list of UIDs to a set.
func UIDSetOf(uids []UID) (s UIDSet) {
	for _, uid := range uids {
		s = s.Add(uid)
	}
	return s
}

// Intersect returns the UIDs that are in both sets.
func (s UIDSet) Intersect(other UIDSet) UIDSet { return subtractUIDs(s, subtractUIDs(s, other)) }

// Has reports whether the set contains uid.
func (s UIDSet) Has(uid UID) bool { return s.intersects(uid, uid) }

// intersects reports whether the set contains any UID in [first, last].
func (s UIDSet) intersects(first, last UID) bool {
	i := sort.Search(len(s), func(i int) bool { return s[i].Last >= first })
	return i < len(s) && s[i].First <= last
}

// UnionRanges returns the set of all UIDs in ranges, which may be unsorted and may overlap. It sorts ranges in
// place.
func UnionRanges(ranges []UIDRange) (set UIDSet) {
	slices.SortFunc(ranges, func(a, b UIDRange) int { return cmp.Compare(a.First, b.First) })
	for _, r := range ranges {
		if n := len(set); n > 0 && uint64(r.First) <= uint64(set[n-1].Last)+1 {
			set[n-1].Last = max(set[n-1].Last, r.Last)
		} else {
			set = append(set, r)
		}
	}
	return set
}

// String formats the set in IMAP syntax, such as 1:3,7.
func (s UIDSet) String() string {
	texts := make([]string, len(s))
	for i, r := range s {
		texts[i] = strconv.FormatUint(uint64(r.First), 10)
		if r.Last > r.First {
			texts[i] += ":" + strconv.FormatUint(uint64(r.Last), 10)
		}
	}
	return strings.Join(texts, ",")
}

// subtractUIDs returns the UIDs that are in set but not in other.
func subtractUIDs(set, other UIDSet) (rest UIDSet) {
	for _, r := range set {
		from := uint64(r.First)
		for len(other) > 0 && other[0].Last < r.First {
			other = other[1:]
		}
		for _, o := range other {
			if o.First > r.Last {
				break
			}
			if uint64(o.First) > from {
				rest = append(rest, UIDRange{First: UID(from), Last: o.First - 1})
			}
			from = max(from, uint64(o.Last)+1)
		}
		if from <= uint64(r.Last) {
			rest = append(rest, UIDRange{First: UID(from), Last: r.Last})
		}
	}
	return rest
}
