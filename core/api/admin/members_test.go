package admin_test

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"granary/core/api/admin"
	"granary/core/api/admin/route"
)

// TestMembersListener sends every operation to the listener for members, from the node's own machine and with the
// highest token. It also requires a decision for each operation that members could use.
func TestMembersListener(t *testing.T) {
	private := []string{"POST /v1/session", "GET /livez", "GET /readyz"}
	w := newCluster(t)
	send := func(method, path, token string) (int, string) {
		r := httptest.NewRequest(method, "http://localhost"+path, strings.NewReader("{}"))
		r.RemoteAddr = "127.0.0.1:9"
		r.Header.Set("Authorization", "Bearer "+token)
		rec := w.serve(w.api().ForMembers(), r)
		return rec.Code, rec.Body.String()
	}

	unknown := []*route.Description{{Path: "/debug/pprof/"}, {Path: "/v1/my/../tokens"}}
	for _, d := range slices.Concat(admin.Operations(), unknown) {
		isUsable := d.Scope == route.ScopeUser || d.Scope == route.ScopeNone
		if isUsable && d.ForMembers == slices.Contains(private, d.Pattern()) {
			t.Errorf("%s: either declare it with ForMembers, or list it as private in this test", d.Pattern())
		}

		path := placeholders.Replace(d.Path)
		status, body := send(d.Method, path, w.tokens["admin"])
		switch {
		case d.ForMembers == strings.Contains(body, "only the pages for members"):
			t.Errorf("%s, for members %v: %d %s", d.Pattern(), d.ForMembers, status, body)
		case d.ForMembers && d.Scope == route.ScopeUser && status != http.StatusUnauthorized:
			t.Errorf("%s with an admin token: %d %s", d.Pattern(), status, body)
		}
		for _, token := range []string{"", "guessed"} {
			if _, other := send(d.Method, path, token); other != body {
				t.Errorf("%s reveals whether a token is valid: %s, but %s for %q", d.Pattern(), body, other, token)
			}
		}
	}
}
