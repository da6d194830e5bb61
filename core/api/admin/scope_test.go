package admin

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

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/mailapi"
	"granary/core/api/admin/route"
	"granary/core/api/audit"
	"granary/core/cluster/quorum"
	"granary/core/lib/golden"
	"granary/core/store/identity"
)

// ask sends a request from far away with a token, and returns the status.
func (w *world) ask(method, path, token string) int {
	r := httptest.NewRequest(method, path, strings.NewReader("{}"))
	r.RemoteAddr = "192.0.2.1:9"
	r.Header.Set("Authorization", "Bearer "+token)
	rec := httptest.NewRecorder()
	w.api.WithTokenAuth().ServeHTTP(rec, r)
	return rec.Code
}

// TestScopes checks that a token can use the routes of its own and all lower scopes. The golden file lists
// the scope of every route, so that changes show up in review.
func TestScopes(t *testing.T) {
	var list []string
	for pattern, needed := range newWorld().routeScopes() {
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
			code := newWorld().ask(method, strings.NewReplacer("{", "", "}", "").Replace(path), "for "+scope)
			if refused := code == http.StatusForbidden; refused != (has < needed) {
				t.Errorf("%s with the scope %s: %d", pattern, scope, code)
			}
		}
	}
	slices.Sort(list)
	golden.Check(t, "testdata/scopes.txt", strings.Join(list, ""))
}

// TestTokensWithoutQuorum checks that a partitioned node, which cannot learn of revocations, rejects tokens
// for changes and secrets but still reports its state.
func TestTokensWithoutQuorum(t *testing.T) {
	w := newWorld()
	w.buckets.stale = quorum.ErrUnavailable
	for path, want := range map[string]int{"/metrics": 200, "/v1/status": 200, "/v1/keys/GKA/secret": 503} {
		if got := w.ask("GET", path, "for admin"); got != want {
			t.Errorf("GET %s: %d, want %d", path, got, want)
		}
	}
}

// deleting is a body that deletes the token "for admin" when it is read.
type deleting struct {
	io.Reader
	w *world
}

func (d deleting) Read(p []byte) (int, error) {
	d.w.buckets.DeleteToken(context.Background(), "for admin")
	return d.Reader.Read(p)
}

// lateMail is a gateway whose answers come after the token was deleted.
type lateMail struct{ w *world }

func (lateMail) Prepare(context.Context) error { return nil }

func (m lateMail) Do(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: 200, Body: io.NopCloser(deleting{strings.NewReader("mail"), m.w})}, nil
}

// TestRevocationAbortsRequestsInFlight checks that a request that began before its token was revoked can
// neither create a token nor keep reading mail.
func TestRevocationAbortsRequestsInFlight(t *testing.T) {
	serve := func(w *world, r *http.Request) (rec *httptest.ResponseRecorder, aborted any) {
		defer func() { aborted = recover() }()
		rec = httptest.NewRecorder()
		r.Header.Set("Authorization", "Bearer for admin")
		w.api.WithTokenAuth().ServeHTTP(rec, r)
		return rec, nil
	}
	w := newWorld()
	rec, _ := serve(w, httptest.NewRequest("POST", "/v1/tokens",
		deleting{strings.NewReader(`{"name":"next","scope":"admin"}`), w}))
	if _, err := w.buckets.Token("next"); rec.Code != http.StatusUnauthorized || err == nil {
		t.Errorf("a late body: %d %s", rec.Code, rec.Body)
	}
	w = newWorld()
	w.reconfigure(func(c *Config) { c.Mail = lateMail{w} })
	rec, aborted := serve(w, httptest.NewRequest("GET", mailapi.MailProxyPath+"s3/bucket/key", nil))
	if aborted != http.ErrAbortHandler || rec.Body.Len() > 0 {
		t.Errorf("a late answer: %q, %v", rec.Body, aborted)
	}
}

// TestTokens checks that a token is created with a name, scope and expiry, that its secret is shown once, and
// that the audit log names it.
func TestTokens(t *testing.T) {
	w := newWorld()
	var noted []audit.Entry
	w.reconfigure(func(c *Config) { c.Audit = func(e audit.Entry) { noted = append(noted, e) } })
	var made accessapi.Token
	w.must(t, "POST", "/v1/tokens", `{"name":"monitor","scope":"metrics","valid_seconds":3600}`, &made)
	if made.Secret == "" || made.Scope != "metrics" || !made.Expires.Equal(epoch.Add(time.Hour)) {
		t.Errorf("created %+v", made)
	}
	for body, want := range map[string]string{
		`{"name":"x","scope":"root"}`:                                     "invalid scope",
		`{"name":"x","scope":"read","valid_seconds":-1}`:                  "valid for -1 seconds",
		`{"name":"x","scope":"read","valid_seconds":9000000000000000000}`: "want 1 to",
	} {
		code, text := w.do(t, "POST", "/v1/tokens", body, nil)
		if code != 400 || !strings.Contains(text, want) {
			t.Errorf("%s: %d %s", body, code, text)
		}
	}
	noted = nil
	w.ask("GET", "/v1/status", "monitor")
	w.ask("GET", "/v1/status", "for read")
	w.ask("GET", "/v1/status", "guessed")
	w.must(t, "DELETE", "/v1/tokens/monitor", "", nil)
	w.ask("GET", "/v1/status", "monitor")
	var got []string
	for _, e := range noted {
		got = append(got, fmt.Sprint(e.Key, " ", e.Verified, " ", e.Status))
	}
	want := []string{"monitor true 403", "for read true 200", " false 401", " true 200", " false 401"}
	if !slices.Equal(got, want) {
		t.Errorf("the audit has %q, want %q", got, want)
	}
}

// TestKeyImportIsIdempotent checks that a repeated import keeps the rotation overlap and quota.
func TestKeyImportIsIdempotent(t *testing.T) {
	w := newWorld()
	want := identity.Key{ID: "AKIA1", Secret: "sixteencharacters", Created: epoch, PreviousSecret: "former",
		PreviousSecretUntil: epoch.Add(time.Hour), QuotaBytes: 7}
	w.buckets.keys = []identity.Key{want}
	w.must(t, "POST", "/v1/keys/import", `{"id":"AKIA1","secret":"sixteencharacters"}`, nil)
	w.must(t, "POST", "/v1/keys/import", `{"id":"AKIA1","secret":"sixteencharacters","name":"new"}`, nil)
	want.Name = "new"
	if !reflect.DeepEqual(w.buckets.keys, []identity.Key{want}) {
		t.Errorf("the keys are %v, want one in which only the name has changed", w.buckets.keys)
	}
}

// TestKeyExpiryAndRotation checks that keys can be created with an expiry and rotated with an overlap, and
// that expired keys are still listed.
func TestKeyExpiryAndRotation(t *testing.T) {
	w := newWorld()
	var k accessapi.Key
	w.must(t, "POST", "/v1/keys", `{"name":"b","valid_seconds":60}`, &k)
	if !k.Expires.Equal(epoch.Add(time.Minute)) {
		t.Errorf("created %+v", k)
	}
	k = accessapi.Key{}
	w.must(t, "POST", "/v1/keys/a/rotate", `{"overlap_seconds":60}`, &k)
	if k.Secret != "rotated secret" || !k.OldSecretExpires.Equal(epoch.Add(time.Minute)) {
		t.Errorf("rotated %+v", k)
	}
	var imported accessapi.Key
	for _, end := range []string{`,"valid_seconds":60`, ""} {
		imported = accessapi.Key{}
		w.must(t, "POST", "/v1/keys/import", `{"id":"AKIA1","secret":"sixteencharacters"`+end+"}", &imported)
	}
	if !imported.Expires.Equal(epoch.Add(time.Minute)) {
		t.Errorf("imported again: %+v", imported)
	}
	for i := range w.buckets.keys {
		w.buckets.keys[i].Expires = epoch
	}
	if code, text := w.do(t, "POST", "/v1/keys/import", `{"id":"AKIA1","secret":"sixteencharacters"}`,
		nil); code != 409 {
		t.Errorf("import a key that has expired: %d %s", code, text)
	}
	w.buckets.err = identity.ErrKeyExpired
	if code, text := w.do(t, "POST", "/v1/keys/GKA/rotate", "{}", nil); code != 409 ||
		!strings.Contains(text, "key_expired") {
		t.Errorf("rotate a key that has expired: %d %s", code, text)
	}
}
