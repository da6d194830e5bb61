package admin_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/route"
	"granary/core/service/nodeinfo"
)

// newConsoleCluster returns a cluster that serves the console.
func newConsoleCluster(t *testing.T) *cluster {
	w := newClusterOfThree(t)
	w.reconfigure(func(c *admin.Config) { c.Console = nodeinfo.ConsoleOrigins{URL: "http://here", S3: "http://s3"} })
	return w
}

// link returns the code of a new sign-in link.
func (w *cluster) link(scope string) string {
	var l accessapi.ExpiringURL
	w.must("POST", "/v1/sign-in-links", `{"scope":"`+scope+`"}`, &l)
	return strings.TrimPrefix(l.URL, "http://here/#sign-in?code=")
}

// signIn exchanges the code of a link for the secret of a session.
func (w *cluster) signIn(code string) string {
	var session accessapi.Token
	rec := w.ask("POST", "/v1/session", code)
	if err := json.Unmarshal(rec.Body.Bytes(), &session); err != nil || session.Secret == "" {
		w.t.Fatalf("sign in: %s", rec.Body)
	}
	return session.Secret
}

// TestSessions checks that a link works once and only for signing in, and that the session has the link's
// scope, works without a quorum, and expires.
func TestSessions(t *testing.T) {
	w := newConsoleCluster(t)
	skip := func(d time.Duration) { // a paused node costs nothing to simulate
		w.Machines[0].SetPaused(true)
		w.wait(d)
		w.Machines[0].SetPaused(false)
	}
	want := func(status int, method, path, secret, what string) {
		t.Helper()
		if got := w.ask(method, path, secret).Code; got != status {
			t.Errorf("%s: %d, want %d", what, got, status)
		}
	}
	code, late := w.link("read"), w.link("read")
	want(401, "GET", "/v1/status", code, "a link as a token")
	reader, root := w.signIn(code), w.signIn(w.link("admin"))
	want(401, "POST", "/v1/session", code, "a link again")
	want(401, "POST", "/v1/session", reader, "a session as a link")
	want(403, "GET", "/v1/buckets/photos/presign?op=list&key=GKA", reader, "a reader presigns")
	want(200, "GET", "/v1/buckets/photos/presign?op=list&key=GKA", root, "an admin presigns")

	w.stopOthers()
	root = w.signIn(w.link("admin"))
	want(409, "POST", "/v1/sign-in-links", root, "a session makes a link")
	want(200, "DELETE", "/v1/session", root, "signing out")
	want(401, "GET", "/v1/status", root, "signed out")
	skip(route.SignInLinkLifetime)
	want(401, "POST", "/v1/session", late, "an old link")
	want(200, "GET", "/v1/status", reader, "a session")
	skip(route.SessionLifetime)
	want(401, "GET", "/v1/status", reader, "an old session")
	reader = w.signIn(w.link("read"))
	w.must("DELETE", "/v1/sessions", "", nil)
	want(401, "GET", "/v1/status", reader, "all signed out")
}

// TestPresignRefuses checks that no URL is signed that addresses the bucket itself or that a browser would
// normalize.
func TestPresignRefuses(t *testing.T) {
	w := newCluster(t)
	for _, query := range []string{"op=delete", "op=put", "op=post&object=a", "op=delete&object=a/..",
		"op=get&object=./a", "op=list&seconds=-1", "op=list&seconds=604801", "op=list&limit=1001",
		"op=delete-many", "op=restore&object=a", "op=restore&version=1", "op=put&object=a&version=1",
		"op=put&object=a&redirect=/b", "op=upload&object=a&storage_class=GLACIER",
		"op=move&object=a&source=b&source_bucket=photos/c", "op=abort-upload&object=a", "op=start-upload",
		"op=upload-part&object=a&part=1", "op=upload-part&object=a&upload_id=1", "op=upload&object=a&mtime=today"} {
		if got := w.ask("GET", "/v1/buckets/photos/presign?key=GKA&"+query, w.tokens["keys"]).Code; got != 400 {
			t.Errorf("%s: %d, want 400", query, got)
		}
	}
}
