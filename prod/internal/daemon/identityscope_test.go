package daemon

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"granary/core/store/identity"
)

// A token with the scope keys manages users, but cannot let anybody into the cluster or its admin API.
func TestScopeKeysCannotRaiseItself(t *testing.T) {
	opts := options(filepath.Join(t.TempDir(), "data"))
	opts.Config.Admin.Listen = "127.0.0.1:0"
	d := start(t, opts)
	s := d.node.Buckets()
	_, secret, err := s.Identities().AdminTokens.Create(t.Context(), identity.AdminToken{Name: "helper", Scope: "keys"})
	if err == nil {
		_, err = s.Identities().CreateIdentity(t.Context(), identity.Key{ID: "group/admins", Scope: "admin"})
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		method, path, body string
		status             int
	}{
		{method: "POST", body: `{"id":"user/anna"}`, status: 200},
		{method: "POST", path: "/user%2Fanna", body: `{"disabled":true}`, status: 200},
		{method: "POST", path: "/user%2Fanna", body: `{"add_groups":["admins"]}`, status: 403},
		{
			method: "POST",
			path:   "/user%2Fanna",
			body:   `{"add_trust":[{"provider":"p","claims":{"sub":"1"}}]}`,
			status: 403,
		},
		{method: "POST", body: `{"id":"user/ben","add_groups":["admins"]}`, status: 403},
		{method: "POST", body: `{"id":"group/mine","scope":"admin"}`, status: 403},
		{method: "POST", path: "/group%2Fadmins", body: `{"policy":""}`, status: 403},
		{method: "DELETE", path: "/group%2Fadmins", status: 403},
	} {
		r := httptest.NewRequest(c.method, "http://"+d.AdminAddr()+"/v1/identities"+c.path,
			strings.NewReader(c.body))
		r.RequestURI, r.Header["Authorization"] = "", []string{"Bearer " + secret}
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		if resp.Body.Close(); resp.StatusCode != c.status {
			t.Errorf("%s %s %s: got %s, want %d", c.method, c.path, c.body, resp.Status, c.status)
		}
	}
}
