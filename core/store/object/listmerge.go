package object

import (
	"encoding/base64"
	"maps"
	"slices"

	"granary/core/store/table"
)

// StartAfter returns the key or common prefix after which the requested page begins.
//
// Errors: ErrBadToken.
func (q ListQuery) StartAfter() (after string, prefix bool, err error) {
	from, err := q.resumePoint()
	key, prefix := from.After()
	return string(key), prefix, err
}

// Merge combines two pages for the same query, p from List and o from another object store, into a page of at
// most maxEntries entries and common prefixes. If both contain a key, p wins. The result extends no further
// than a truncated input page, which for o ends at its NextKey.
func (p ListPage) Merge(o ListPage, maxEntries int) ListPage {
	all := map[string]*ListEntry{} // a nil entry is a common prefix
	for _, page := range []ListPage{o, p} {
		for i, e := range page.Entries {
			all[string(e.Key)] = &page.Entries[i]
		}
		for _, prefix := range page.Prefixes {
			all[prefix] = nil
		}
	}

	end, _, _ := ListQuery{Token: p.NextToken}.StartAfter() // cannot fail: the token came from List
	out := ListPage{Truncated: p.Truncated || o.Truncated || len(all) > maxEntries}
	token := p.NextToken
	for n, name := range slices.Sorted(maps.Keys(all)) {
		if n == maxEntries || (p.Truncated && name > end) || (o.Truncated && name > o.NextKey) {
			break
		}
		next := table.AfterKey([]byte(name))
		if e := all[name]; e != nil {
			out.Entries = append(out.Entries, *e)
		} else {
			out.Prefixes, next = append(out.Prefixes, name), table.AfterPrefix([]byte(name))
		}
		out.NextKey, token = name, base64.RawURLEncoding.EncodeToString(next.Encode())
	}

	if out.Truncated {
		out.NextToken = token
	}
	return out
}
