package object

import (
	"encoding/base64"
	"maps"
	"slices"

	"granary/core/store/table"
)

// Start returns the key, or the common prefix, behind which the page begins.
//
// Errors: ErrBadToken.
func (q ListQuery) Start() (after string, prefix bool, err error) {
	from, err := q.from()
	key, prefix := from.After()
	return string(key), prefix, err
}

// Merge returns the first entries and common prefixes of two pages that answer one query: p of List, and o of
// another store. Entries of p win. The result ends where a truncated page does; for o that is its NextKey.
func (p Page) Merge(o Page, most int) Page {
	all := map[string]*Entry{} // nil: a common prefix
	for _, page := range []Page{o, p} {
		for i, e := range page.Entries {
			all[string(e.Key)] = &page.Entries[i]
		}
		for _, prefix := range page.Prefixes {
			all[prefix] = nil
		}
	}
	end, _, _ := ListQuery{Token: p.NextToken}.Start() // List made the token
	out := Page{Truncated: p.Truncated || o.Truncated || len(all) > most}
	token := p.NextToken
	for n, name := range slices.Sorted(maps.Keys(all)) {
		if n == most || p.Truncated && name > end || o.Truncated && name > o.NextKey {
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
