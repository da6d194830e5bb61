package check

import (
	"fmt"
	"slices"
	"sort"
	"strings"
)

// listItem is one result of a listing: an object or a common prefix.
type listItem struct {
	name   string
	common bool
	page   int
	entry  ListEntry
}

// addListings converts every listing into observations of the keys it covers, to be checked together with
// other reads. It returns violations for malformed pages and impossible common prefixes.
func (h *keyedHistory) addListings() []Violation {
	var all []Violation
	universe := slices.Clone(h.keys)
	for i := range h.h.Ops {
		op := &h.h.Ops[i]
		if op.Kind != List || op.Listing == nil || len(op.Listing.Pages) == 0 {
			continue
		}
		items, bad := op.Listing.mergePages()
		if bad != "" {
			all = append(all, Violation{Kind: ListMalformed, Op: i, By: -1, Text: bad})
			continue
		}
		all = append(all, h.addListedEntries(i, op.Listing, items)...)
		all = append(all, h.addUnlistedKeys(i, op.Listing, items, universe)...)
	}
	slices.Sort(h.keys)
	return all
}

// mergePages returns the items of all pages in order, or a description of why the listing is malformed.
func (l *Listing) mergePages() (all []listItem, bad string) {
	for p := range l.Pages {
		page := &l.Pages[p]
		var lines []listItem
		for _, e := range page.Entries {
			lines = append(lines, listItem{name: e.Key, page: p, entry: e})
		}
		for _, c := range page.Prefixes {
			lines = append(lines, listItem{name: c, common: true, page: p})
		}
		if !strictlyAscending(len(page.Entries), func(i int) string { return page.Entries[i].Key }) ||
			!strictlyAscending(len(page.Prefixes), func(i int) string { return page.Prefixes[i] }) {
			return nil, fmt.Sprintf("page %d is not in ascending order", p+1)
		}
		if l.Max > 0 && len(lines) > l.Max {
			return nil, fmt.Sprintf("page %d has %d lines, truncated %v, at most %d were asked for",
				p+1, len(lines), page.Truncated, l.Max)
		}
		repeated := slices.ContainsFunc(l.Pages[:p], func(earlier ListPage) bool { return earlier.Next == page.Next })
		if page.Truncated && len(lines) == 0 && (page.Next == "" || repeated) {
			return nil, fmt.Sprintf("page %d is empty, and its token %q does not advance", p+1, page.Next)
		}
		if !page.Truncated && p < len(l.Pages)-1 {
			return nil, fmt.Sprintf("page %d follows the last one", p+2)
		}
		slices.SortFunc(lines, func(x, y listItem) int { return strings.Compare(x.name, y.name) })
		all = append(all, lines...)
	}
	for i := range all {
		if bad := l.validateItem(&all[i]); bad != "" {
			return nil, bad
		}
		if i > 0 && all[i-1].name >= all[i].name {
			return nil, fmt.Sprintf("%q of page %d follows %q of page %d",
				all[i].name, all[i].page+1, all[i-1].name, all[i-1].page+1)
		}
	}
	return all, ""
}

// strictlyAscending reports whether the n names are sorted and distinct.
func strictlyAscending(n int, name func(int) string) bool {
	for i := 1; i < n; i++ {
		if name(i-1) >= name(i) {
			return false
		}
	}
	return true
}

// validateItem returns the reason why an item is inconsistent with the listing's prefix, start key or
// delimiter, or "" if it is valid.
func (l *Listing) validateItem(it *listItem) string {
	if !strings.HasPrefix(it.name, l.Prefix) {
		return fmt.Sprintf("%q lacks the prefix %q", it.name, l.Prefix)
	}
	if it.name <= l.After && !(it.common && strings.HasPrefix(l.After, it.name)) {
		return fmt.Sprintf("%q is not after %q", it.name, l.After)
	}
	name, common := l.listedName(it.name)
	if common != it.common || name != it.name {
		return fmt.Sprintf("%q does not go with the delimiter %q: it should be %q", it.name, l.Delimiter, name)
	}
	return ""
}

// addListedEntries records each listed object as an observation, and returns violations for wrong sizes.
func (h *keyedHistory) addListedEntries(op int, l *Listing, items []listItem) []Violation {
	var all []Violation
	for i := range items {
		it := &items[i]
		if it.common {
			continue
		}
		p := &l.Pages[it.page]
		s := keyObservation{
			op:     op,
			call:   p.Call,
			ret:    p.Return,
			effect: content,
			etag:   it.entry.ETag,
			list:   true,
			level:  h.h.Ops[op].Level,
		}
		if v := h.candidateValues(&s); len(v) > 0 && !slices.ContainsFunc(v, func(v ValueID) bool {
			size := h.h.Ops[h.origin[v]].Size
			return size < 0 || size == it.entry.Size
		}) {
			all = append(all, Violation{
				Kind: WrongBytes,
				Key:  it.name,
				Op:   op,
				By:   h.origin[v[0]],
				Text: fmt.Sprintf("listed with %d bytes, that etag is of another size", it.entry.Size),
			})
		}
		r := h.registerFor(it.name)
		r.observations = append(r.observations, s)
	}
	return all
}

// addUnlistedKeys records an observation of absence for each key that the listing covers but omits. It also
// checks that some key can exist under each common prefix.
func (h *keyedHistory) addUnlistedKeys(op int, l *Listing, items []listItem, universe []string) []Violation {
	alive := map[string]bool{}
	from, _ := slices.BinarySearch(universe, l.Prefix)
	for _, key := range universe[from:] {
		if !strings.HasPrefix(key, l.Prefix) {
			break
		}
		name, common := l.listedName(key)
		at := sort.Search(len(items), func(i int) bool { return items[i].name >= name })
		shown := at < len(items) && items[at].name == name
		switch {
		case key <= l.After:
		case shown && common:
			p := &l.Pages[items[at].page]
			alive[name] = alive[name] || h.mayExist(key, p.Call, p.Return, h.h.Ops[op].Level)
		case shown, common && strings.HasPrefix(l.After, name):
		default:
			if s, covered := l.impliedAbsence(items, at); covered {
				s.op, s.level = op, h.h.Ops[op].Level
				r := h.registers[key]
				r.observations = append(r.observations, s)
			}
		}
	}
	var all []Violation
	for _, it := range items {
		if it.common && !alive[it.name] {
			all = append(all, Violation{
				Kind: ListGhost,
				Op:   op,
				By:   -1,
				Text: fmt.Sprintf("no key under the common prefix %q can exist", it.name),
			})
		}
	}
	return all
}

// impliedAbsence returns the observation of absence for a key that would sort just before items[at]. covered
// is false for keys past the end of a truncated listing.
func (l *Listing) impliedAbsence(items []listItem, at int) (s keyObservation, covered bool) {
	first, last := 0, len(l.Pages)-1
	if at > 0 {
		first = items[at-1].page
	}
	if at < len(items) {
		last = items[at].page
	} else if l.Pages[last].Truncated {
		return s, false
	}
	return keyObservation{call: l.Pages[first].Call, ret: l.Pages[last].Return, effect: absence, list: true}, true
}

// mayExist reports whether a read of key during [call, ret] could legally find an object.
func (h *keyedHistory) mayExist(key string, call, ret int64, level ConsistencyLevel) bool {
	r := h.registers[key]
	x := r.lazyWriteIndex()
	return x.present.maxReturnBefore(ret) >= x.supersedingWrite(r, call, level).call
}
