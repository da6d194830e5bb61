package object

import (
	"encoding/base64"
	"maps"
	"slices"

	"granary/core/store/table"
)

// Start returns the key or common prefix after which the requested page begins.
//
// Errors: ErrBadToken.
func (q ListQuery) Start() (after string, prefix bool, err error) {
	from, err := q.resumePoint()
	key, prefix := from.After()
	return string(key), prefix, err
}

// Merge combines two pages for the same query, p from List and o from another object store, into a page of at
// most maxEntries entries and common prefixes. If both contain a key, p wins. The result extends no further
// than a truncated input page, which for o ends at its NextKey.
func (p Page) Merge(o Page, maxEntries int) Page {
	all := map[string]*Entry{} // a nil entry is a common prefix
	for _, page := range []Page{o, p} {
		for i, e := range page.Entries {
			all[string(e.Key)] = &page.Entries[i]
		}
		for _, prefix := range page.Prefixes {
			all[prefix] = nil
		}
	}
	end, _, _ := ListQuery{Token: p.NextToken}.Start() // cannot fail: the token came from List
	out := Page{Truncated: p.Truncated || o.Truncated || len(all) > maxEntries}
	token := p.NextToken
	for n, name := range slices.Sorted(maps.Keys(all)) {
		if n == maxEntries || p.Truncated && name > end || o.Truncated && name > o.NextKey {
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
