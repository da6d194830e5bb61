package admin_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/route"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/sim/sched"
	"granary/sim/testtier"
)

// A node that has just been cut off still holds its lease. It must not deny the existence of a provider or a delayed
// request that it has missed, because the operator would take that for the end of it.
func TestRemovalsAtNodeThatIsCutOff(t *testing.T) {
	testtier.SkipSlow(t)
	w := newClusterOfThree(t)
	buckets := w.Machines[1].Node.Buckets()
	for _, c := range []struct {
		path   string
		create func(context.Context) error
	}{
		{"/v1/providers/home", func(ctx context.Context) error {
			return buckets.Identities().Providers.Put(ctx,
				identity.Provider{Name: "home", Issuer: "https://id.example", Audience: "granary"})
		}},
		{"/v1/object-lock/requests/abc", func(ctx context.Context) error {
			return buckets.Cluster().PutDelayedRequest(ctx,
				bucket.DelayedRequest{ID: "abc", Expires: w.Env.Wall().Add(time.Hour).UnixMilli()})
		}},
	} {
		err := w.Net.Model().Isolate(w.Machines[0].Name)
		w.at = 1
		w.run(func(ctx context.Context) { err = errors.Join(err, c.create(ctx)) })
		w.check(err)

		w.at = 0
		for _, want := range []int{http.StatusServiceUnavailable, http.StatusOK, http.StatusNotFound} {
			if code, body := w.do("DELETE", c.path, "", nil); code != want {
				t.Errorf("DELETE %s: %d %s, want %d", c.path, code, body, want)
			}
			w.Net.Model().ClearFaults()
			w.wait(10 * time.Second)
		}
	}
}

// A node that has missed the replacement of a token revokes the new token, and lets the old one change nothing.
func TestChangesCatchUp(t *testing.T) {
	testtier.SkipSlow(t)
	for _, mutant := range sched.MutantsToTest("admin: a change does not catch up") {
		o := options(3, "here@paris", "there@lyon", "third@lille")
		if mutant != "" {
			o.Sched.Mutants = []string{mutant}
		}
		w := startNodes(t, o).form()
		replaceElsewhere := func(name string) (token accessapi.Token) {
			w.check(w.Net.Model().Isolate(w.Machines[0].Name))
			w.at = 1
			w.must("DELETE", "/v1/tokens/"+name, "", nil)
			w.must("POST", "/v1/tokens", `{"name":"`+name+`","scope":"admin"}`, &token)
			w.at = 0
			w.Net.Model().ClearFaults()
			return token
		}

		token := replaceElsewhere("keys")
		w.must("DELETE", "/v1/tokens/keys", "", nil)
		w.wait(10 * time.Second)
		if code := w.ask("GET", "/v1/keys", token.Secret).Code; (code == http.StatusUnauthorized) != (mutant == "") {
			t.Errorf("with mutant %q, the deleted token gets status %d", mutant, code)
		}

		replaceElsewhere("admin")
		r := httptest.NewRequest("POST", "/v1/tokens", strings.NewReader(`{"name":"successor","scope":"admin"}`))
		r.Header.Set("Authorization", "Bearer "+w.tokens["admin"])
		if code := w.serve(w.api().WithTokenAuth(), r).Code; (code == http.StatusUnauthorized) != (mutant == "") {
			t.Errorf("with mutant %q, a revoked token that creates another gets status %d", mutant, code)
		}
	}
}

// Without a quorum, no change of access reaches its handler, but an operator can still open and close the console.
func TestChangesWithoutQuorum(t *testing.T) {
	testtier.SkipSlow(t)
	w := newClusterOfThree(t).stopOthers()
	const refused, admitted = true, false
	expect := func(method, path string, wantRefusal bool) {
		code, body := w.do(method, path, "{}", nil)
		isRefused := code == http.StatusServiceUnavailable && strings.Contains(body, "catch up with the cluster")
		if isRefused != wantRefusal {
			t.Errorf("%s %s: %d %s", method, path, code, body)
		}
	}

	// Every operation that must catch up is refused, unless it exempts the operator.
	for _, d := range admin.Operations() {
		if d.CatchesUp && d.Method != "" {
			expect(d.Method, placeholders.Replace(d.Path), !d.ExemptsOperator)
		}
	}

	// An S3 request is refused only if it can change access.
	expect("PUT", s3Path("/photos?policy"), refused)
	expect("PUT", s3Path("/photos/a?acl"), refused)
	expect("PUT", s3Path("/photos/a"), admitted)

	// The operator can still sign in, remove a node and sign out.
	expect("POST", "/v1/sign-in-links", admitted)
	expect("POST", "/v1/nodes/there/remove-now", admitted)
	w.must("DELETE", "/v1/sessions", "", nil)
}

// A node that has missed the revocation of a token gives it no join token. Its operator still gets one.
func TestRevokedTokenInvitesNoNode(t *testing.T) {
	testtier.SkipSlow(t)
	w := newConsoleCluster(t)
	expectInvitation := func(who, secret string, want int) {
		if got := w.ask("POST", "/v1/nodes", secret); got.Code != want {
			t.Errorf("%s: %d %s", who, got.Code, got.Body)
		}
	}
	expectInvitation("a valid token", w.tokens["admin"], http.StatusOK)

	w.check(w.Net.Model().Isolate(w.Machines[0].Name))
	w.at = 1
	w.must("DELETE", "/v1/tokens/admin", "", nil)
	w.at = 0
	expectInvitation("the session of a sign-in link", w.signIn(w.link("admin")), http.StatusOK)
	expectInvitation("a revoked token", w.tokens["admin"], http.StatusServiceUnavailable)
	w.must("POST", "/v1/nodes", "", nil)
}

// A node that has missed a change serves no backup, and no list to a client that asks it to catch up. granary apply
// would otherwise find nothing to revoke. Its operator still gets the local lists at once.
func TestListsCatchUp(t *testing.T) {
	testtier.SkipSlow(t)
	w := newClusterOfThree(t)
	w.check(w.Net.Model().Isolate(w.Machines[0].Name))
	w.at = 1
	w.must("POST", "/v1/keys", `{"name":"missed"}`, nil)
	w.at = 0
	for _, list := range []string{"buckets", "keys", "identities", "tokens", "share-links"} {
		r := httptest.NewRequest("GET", "/v1/"+list, nil)
		r.Header.Set(route.CatchUpHeader, "true")
		if code := w.serve(w.api().WithoutAuth(), r).Code; code != http.StatusServiceUnavailable {
			t.Errorf("GET /v1/%s after a catch-up: status %d", list, code)
		}

		start := w.Env.Now()
		w.must("GET", "/v1/"+list, "", nil)
		if took := w.Env.Now() - start; took > time.Second {
			t.Errorf("GET /v1/%s took %v", list, took)
		}
	}
	if _, body := w.do("GET", "/v1/backup", "", nil); !strings.Contains(body, "catch up with the cluster") {
		t.Errorf("GET /v1/backup: %s", body)
	}
}
