package notify

import (
	"net/url"
	"testing"
)

func TestMailNamesTheMachineByDefault(t *testing.T) {
	for query, want := range map[string]string{"": "auto", "clientHost=a.test": "a.test"} {
		u := &url.URL{Scheme: "smtp", RawQuery: query}
		normalizeURL(u)
		if got := u.Query().Get("clienthost"); got != want {
			t.Errorf("%q: the client's name is %q, want %q", query, got, want)
		}
	}
}
