package admin

import (
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/nodeinfo"
	"granary/core/api/admin/route"
	"granary/core/cluster/quorum"
	"granary/core/store/bucket"
)

func (f *fakeBuckets) Search(q bucket.SearchQuery) (found []bucket.Bucket, err error) {
	for _, b := range f.buckets {
		sets := []bucket.Set{{}, bucket.WithID(b.ID), bucket.OwnedBy(b.Owner), bucket.WithDestinations()}
		if b.ObjectLock != nil {
			sets = append(sets, bucket.WithObjectLock())
		}
		for _, rule := range b.NotificationRules {
			sets = append(sets, bucket.WithWebhook(rule.Webhook))
		}
		if slices.Contains(sets, q.In) {
			found = append(found, b)
		}
	}
	return found, f.err
}

func (f *fakeBuckets) CountBuckets(in bucket.Set) (int, error) {
	found, err := f.Search(bucket.SearchQuery{In: in})
	return len(found), err
}

// sessionEnv has a clock that tests move, and secrets that differ.
type sessionEnv struct {
	testEnv
	now   time.Duration
	drawn int
}

func (e *sessionEnv) Now() time.Duration { return e.now }

func (e *sessionEnv) Secret(n int) []byte {
	e.drawn++
	return fmt.Appendf(nil, "%*d", n, e.drawn)
}

// TestSessions checks that a link works once and only for signing in, and that the session has the link's
// scope, works without a quorum, and expires.
func TestSessions(t *testing.T) {
	w, env := newWorld(), &sessionEnv{}
	w.config.Env, w.buckets.stale = env, quorum.ErrUnavailable
	w.reconfigure(func(c *Config) { c.Console = nodeinfo.ConsoleOrigins{URL: "http://here", S3: "http://s3"} })
	link := func(scope string) string {
		var l accessapi.ExpiringURL
		w.must(t, "POST", "/v1/sign-in-links", `{"scope":"`+scope+`"}`, &l)
		return strings.TrimPrefix(l.URL, "http://here/#sign-in?code=")
	}
	signIn := func(code string) string {
		r, rec, made := httptest.NewRequest("POST", "/v1/session", nil), httptest.NewRecorder(), accessapi.Token{}
		r.Header.Set("Authorization", "Bearer "+code)
		w.api.WithTokenAuth().ServeHTTP(rec, r)
		if err := json.Unmarshal(rec.Body.Bytes(), &made); err != nil || made.Secret == "" {
			t.Fatalf("sign in: %s", rec.Body)
		}
		return made.Secret
	}
	want := func(status int, method, path, secret, what string) {
		t.Helper()
		if got := w.ask(method, path, secret); got != status {
			t.Errorf("%s: %d, want %d", what, got, status)
		}
	}
	code, late := link("read"), link("read")
	want(401, "GET", "/v1/status", code, "a link as a token")
	reader, root := signIn(code), signIn(link("admin"))
	want(401, "POST", "/v1/session", code, "a link again")
	want(401, "POST", "/v1/session", reader, "a session as a link")
	want(403, "GET", "/v1/buckets/photos/presign?op=list&key=GKA", reader, "a reader presigns")
	want(200, "GET", "/v1/buckets/photos/presign?op=list&key=GKA", root, "an admin presigns")
	want(409, "POST", "/v1/sign-in-links", root, "a session makes a link")
	want(200, "DELETE", "/v1/session", root, "signing out")
	want(401, "GET", "/v1/status", root, "signed out")
	env.now += route.SignInLinkLifetime
	want(401, "POST", "/v1/session", late, "an old link")
	want(200, "GET", "/v1/status", reader, "a session")
	env.now += route.SessionLifetime
	want(401, "GET", "/v1/status", reader, "an old session")
	reader = signIn(link("read"))
	w.must(t, "DELETE", "/v1/sessions", "", nil)
	want(401, "GET", "/v1/status", reader, "all signed out")
}

// TestPresignRefuses checks that no URL is signed that addresses the bucket itself or that a browser would
// normalize.
func TestPresignRefuses(t *testing.T) {
	for _, query := range []string{"op=delete", "op=put", "op=post&object=a", "op=delete&object=a/..",
		"op=get&object=./a", "op=list&seconds=-1", "op=list&seconds=604801", "op=list&limit=1001",
		"op=delete-many", "op=restore&object=a", "op=restore&version=1", "op=put&object=a&version=1",
		"op=move&object=a&source=b&source_bucket=photos/c", "op=abort-upload&object=a", "op=start-upload",
		"op=upload-part&object=a&part=1", "op=upload-part&object=a&upload_id=1", "op=upload&object=a&mtime=today"} {
		if got := newWorld().ask("GET", "/v1/buckets/photos/presign?key=GKA&"+query, "for keys"); got != 400 {
			t.Errorf("%s: %d, want 400", query, got)
		}
	}
}
