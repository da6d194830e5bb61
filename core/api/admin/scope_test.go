package admin_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/mailapi"
	"granary/core/api/admin/route"
	"granary/core/api/audit"
	"granary/core/lib/golden"
)

// allRoutes returns the operations, and the route that answers all other paths.
func allRoutes() []*route.Description {
	return slices.Concat(admin.Operations(), []*route.Description{{Path: "/", Scope: route.ScopeMetrics}})
}

// TestScopes checks that a token can use the routes of its own and all lower scopes. The golden file lists
// the scope of every route, so that changes show up in review.
func TestScopes(t *testing.T) {
	w := newCluster(t)
	var list []string
	for _, d := range allRoutes() {
		pattern, needed := d.Pattern(), d.Scope
		list = append(list, fmt.Sprintf("%-8s%s\n", needed, pattern))
		method, path, ok := strings.Cut(pattern, " ")
		if !ok {
			method, path = "GET", pattern
		}
		if strings.HasSuffix(path, "/") {
			path += "nowhere"
		}
		for i, scope := range route.Scopes {
			has := route.ScopeMetrics + route.Scope(i)
			rec := w.ask(method, placeholders.Replace(path), w.tokens[scope])
			refused := rec.Code == http.StatusForbidden && strings.Contains(rec.Body.String(), `"code":"forbidden"`)
			if refused != (has < needed) {
				t.Errorf("%s with the scope %s: %d %s", pattern, scope, rec.Code, rec.Body)
			}
		}
	}
	slices.Sort(list)
	golden.Check(t, "testdata/scopes.txt", strings.Join(list, ""))
}

// TestTokensWithoutQuorum checks that a partitioned node, which cannot learn of revocations, rejects tokens
// for changes, secrets and settings but still reports its state.
func TestTokensWithoutQuorum(t *testing.T) {
	w := newClusterOfThree(t).stopOthers()
	for path, want := range map[string]int{
		"/metrics":            200,
		"/v1/status":          200,
		"/v1/keys/GKA/secret": 503,
		"/v1/layout":          200,
		"/v1/jobs":            200,
		"/v1/buckets":         503,
		"/v1/share-limits":    503,
		"/v1/default-quota":   503,
	} {
		if got := w.ask("GET", path, w.tokens["admin"]).Code; got != want {
			t.Errorf("GET %s: %d, want %d", path, got, want)
		}
	}
}

// TestKeysScopeFinishesDeletion checks that the scope that may delete a user may also finish an interrupted deletion,
// and so remove the grants that it has left.
func TestKeysScopeFinishesDeletion(t *testing.T) {
	const path = "/v1/identities/user%2Fanna"
	w := newCluster(t)
	w.must("POST", "/v1/identities", `{"id":"user/anna"}`, nil)
	w.must("DELETE", path, "", nil)
	w.run(func(ctx context.Context) { // leaves a grant to the deleted user, as an interruption does
		if _, err := w.Machines[0].Node.Buckets().Create(ctx, "docs", "user/anna"); err != nil {
			t.Error(err)
		}
	})
	countGrants := func() int {
		var b bucketapi.Bucket
		w.must("GET", "/v1/buckets/docs", "", &b)
		return len(b.Grants)
	}

	before := countGrants()
	if rec := w.ask("DELETE", path, w.tokens["keys"]); rec.Code != http.StatusNotFound {
		t.Errorf("the repeated deletion gets %d %s", rec.Code, rec.Body)
	}
	if after := countGrants(); before != 1 || after != 0 {
		t.Errorf("the bucket had %d grants and has %d, want 1 and 0", before, after)
	}
}

// deleting is a body that deletes the token admin when it is read.
type deleting struct {
	io.Reader
	w *cluster
}

func (d deleting) Read(p []byte) (int, error) {
	m := d.w.Machines[0]
	m.Node.Identities().AdminTokens.Delete(m.Env.Background(), "admin")
	return d.Reader.Read(p)
}

// lateMail is a gateway whose answers come after the token was deleted.
type lateMail struct{ w *cluster }

func (lateMail) Prepare(context.Context) error { return nil }

func (m lateMail) Do(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: 200, Body: io.NopCloser(deleting{strings.NewReader("mail"), m.w})}, nil
}

// TestRevocationAbortsRequestsInFlight checks that a request that began before its token was revoked can
// neither create a token nor keep reading mail.
func TestRevocationAbortsRequestsInFlight(t *testing.T) {
	serve := func(w *cluster, r *http.Request) (rec *httptest.ResponseRecorder, aborted any) {
		rec = httptest.NewRecorder()
		r.Header.Set("Authorization", "Bearer "+w.tokens["admin"])
		w.run(func(ctx context.Context) {
			aborted = recovered(func() { w.api().WithTokenAuth().ServeHTTP(rec, r.WithContext(ctx)) })
		})
		return rec, aborted
	}
	w := newCluster(t)
	rec, _ := serve(w, httptest.NewRequest("POST", "/v1/tokens",
		deleting{strings.NewReader(`{"name":"next","scope":"admin"}`), w}))
	if rec.Code != http.StatusUnauthorized || strings.Contains(w.must("GET", "/v1/tokens", "", nil), "next") {
		t.Errorf("a late body: %d %s", rec.Code, rec.Body)
	}
	w = newCluster(t)
	w.reconfigure(func(c *admin.Config) { c.Mail = lateMail{w} })
	rec, aborted := serve(w, httptest.NewRequest("GET", mailapi.MailProxyPath+"s3/bucket/key", nil))
	if aborted != http.ErrAbortHandler || rec.Body.Len() > 0 {
		t.Errorf("a late answer: %q, %v", rec.Body, aborted)
	}
}

// TestTokens checks that a token is created with a name, scope and expiry, that its secret is shown once, and
// that the audit log names it.
func TestTokens(t *testing.T) {
	w := newCluster(t)
	var noted []audit.Entry
	w.reconfigure(func(c *admin.Config) { c.Audit = func(e audit.Entry) { noted = append(noted, e) } })
	var made accessapi.Token
	w.must("POST", "/v1/tokens", `{"name":"monitor","scope":"metrics","valid_seconds":3600}`, &made)
	if made.Secret == "" || made.Scope != "metrics" || !w.endsIn(made.Expires, time.Hour) {
		t.Errorf("created %+v", made)
	}
	for body, want := range map[string]string{
		`{"name":"x","scope":"root"}`:                                     "invalid scope",
		`{"name":"x","scope":"read","valid_seconds":-1}`:                  "within the next 100 years",
		`{"name":"x","scope":"read","valid_seconds":9000000000000000000}`: "within the next 100 years",
	} {
		code, text := w.do("POST", "/v1/tokens", body, nil)
		if code != 400 || !strings.Contains(text, want) {
			t.Errorf("%s: %d %s", body, code, text)
		}
	}
	noted = nil
	w.ask("GET", "/v1/status", made.Secret)
	w.ask("GET", "/v1/status", w.tokens["read"])
	w.ask("GET", "/v1/status", "guessed")
	w.must("DELETE", "/v1/tokens/monitor", "", nil)
	w.ask("GET", "/v1/status", made.Secret)
	var got []string
	for _, e := range noted {
		got = append(got, fmt.Sprint(e.Key, " ", e.Verified, " ", e.Status))
	}
	want := []string{"monitor true 403", "read true 200", " false 401", " true 200", " false 401"}
	if !slices.Equal(got, want) {
		t.Errorf("the audit has %q, want %q", got, want)
	}
}

// TestKeyImportIsIdempotent checks that a repeated import keeps the rotation overlap and quota.
func TestKeyImportIsIdempotent(t *testing.T) {
	w := newCluster(t)
	var rotated accessapi.Key
	w.must("POST", "/v1/keys/GKA/rotate", `{"overlap_seconds":3600}`, &rotated)
	w.must("PUT", "/v1/keys/GKA/quota", `{"quota_bytes":7}`, nil)
	keys := w.Machines[0].Node.Identities()
	want, err := keys.LocalKey("GKA")
	w.check(err)

	w.must("POST", "/v1/keys/import", `{"id":"GKA","secret":"`+rotated.Secret+`"}`, nil)
	w.must("POST", "/v1/keys/import", `{"id":"GKA","secret":"`+rotated.Secret+`","name":"new"}`, nil)
	want.Name = "new"
	got, err := keys.LocalKey("GKA")
	if err != nil || got.PreviousSecret != aSecret || got.QuotaBytes != 7 || !reflect.DeepEqual(got, want) {
		t.Errorf("the key is %v, %v; want one in which only the name has changed", got, err)
	}
}

// TestKeyExpiryAndRotation checks that keys can be created with an expiry and rotated with an overlap, and
// that expired keys can still be inspected.
func TestKeyExpiryAndRotation(t *testing.T) {
	w := newCluster(t)
	var k accessapi.Key
	w.must("POST", "/v1/keys", `{"name":"b","valid_seconds":60}`, &k)
	if !w.endsIn(k.Expires, time.Minute) {
		t.Errorf("created %+v", k)
	}
	k = accessapi.Key{}
	w.must("POST", "/v1/keys/a/rotate", `{"overlap_seconds":60}`, &k)
	if k.Secret == "" || k.Secret == aSecret || !w.endsIn(k.OldSecretExpires, time.Minute) {
		t.Errorf("rotated %+v", k)
	}
	var imported accessapi.Key
	for _, end := range []string{`,"valid_seconds":60`, ""} {
		imported = accessapi.Key{}
		w.must("POST", "/v1/keys/import", `{"id":"AKIA1","secret":"sixteencharacters"`+end+"}", &imported)
	}
	if !w.endsIn(imported.Expires, time.Minute) {
		t.Errorf("imported again: %+v", imported)
	}

	w.wait(time.Minute)
	w.must("GET", "/v1/keys/AKIA1", "", nil)
	if code, text := w.do("POST", "/v1/keys/import", `{"id":"AKIA1","secret":"sixteencharacters"}`,
		nil); code != 409 {
		t.Errorf("import a key that has expired: %d %s", code, text)
	}
	if code, text := w.do("POST", "/v1/keys/AKIA1/rotate", "{}", nil); code != 409 ||
		!strings.Contains(text, "key_expired") {
		t.Errorf("rotate a key that has expired: %d %s", code, text)
	}
}
