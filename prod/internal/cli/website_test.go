package cli

import (
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// writeFiles creates files under folder from a map of paths to contents.
func writeFiles(t *testing.T, folder string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		name = filepath.Join(folder, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// TestWebsitePublish checks that a directory becomes a public website, that unchanged files are not uploaded
// again, and that --delete removes objects with no local file.
func TestWebsitePublish(t *testing.T) {
	dir := t.TempDir()
	server := startGranary(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0")
	port := server.awaitOutput(`websites +http://BUCKET\.web\.localhost:(\d+)/`)[1]
	server.awaitOutput(`eval "\$\(granary env\)"`)
	publish := func(want string, args ...string) {
		t.Helper()
		code, text := startGranary(t, dir, append([]string{"website", "publish", "pages", "blog"},
			args...)...).awaitExit()
		want += `, 1 skipped (hidden, or no file inside the directory), such as ".git"`
		want += "\nhttp://blog.web.localhost:" + port + "/\n"
		if code != 0 || !strings.HasPrefix(text, want+"This address works only on the node's own machine") {
			t.Fatalf("publish %q: exit %d: %s; want %s", args, code, text, want)
		}
		if isFirst := strings.Contains(want, " 0 unchanged"); strings.Contains(text, "owned by key") != isFirst {
			t.Errorf("only the first publication must name the owner: %s", text)
		}
	}
	writeFiles(t, dir, map[string]string{
		"pages/index.html":     "<h1>home",
		"pages/a b/index.html": "<h1>a b",
		"pages/app.js":         "js",
		"pages/app.js.gz":      "gz",
		"pages/.git/config":    "secret",
		"pages/404.html":       "none",
	})
	publish("5 uploaded, 0 unchanged, 0 deleted")
	for _, c := range []struct {
		path, accept string
		status       int
		body, kind   string
	}{
		{path: "/", status: 200, body: "<h1>home", kind: "text/html"},
		{path: "/a%20b", status: 200, body: "<h1>a b", kind: "text/html"},
		{path: "/404", status: 200, body: "none", kind: "text/html"},
		{path: "/app.js", accept: "gzip", status: 200, body: "gz", kind: "text/javascript"},
		{path: "/.git/config", status: 404, body: "none", kind: "text/html"},
	} {
		req, err := http.NewRequest("GET", "http://127.0.0.1:"+port+c.path, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Host = "blog.web.localhost"
		req.Header.Set("Accept-Encoding", c.accept)
		follow := http.Client{CheckRedirect: func(to *http.Request, _ []*http.Request) error {
			to.Host = "blog.web.localhost"
			return nil
		}}
		resp, err := follow.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil || resp.StatusCode != c.status || string(body) != c.body ||
			!strings.HasPrefix(resp.Header.Get("Content-Type"), c.kind) {
			t.Errorf("%s: %d %q, %v, %v", c.path, resp.StatusCode, body, resp.Header, err)
		}
	}
	if err := os.Remove(filepath.Join(dir, "pages/app.js")); err != nil {
		t.Fatal(err)
	}
	writeFiles(t, dir, map[string]string{"pages/index.html": "<h1>new"})
	publish("1 uploaded, 3 unchanged, 0 deleted")
	publish("0 uploaded, 4 unchanged, 1 deleted", "--delete")
	code, text := startGranary(t, dir, "website", "publish", "nowhere", "blog").awaitExit()
	if code != 1 || !regexp.MustCompile("nowhere").MatchString(text) {
		t.Errorf("no folder: exit %d: %s", code, text)
	}
}

func TestPublishNeedsConsentToOpenOtherObjects(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	startGranary(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0").awaitOutput(`eval "\$\(granary env\)"`)
	writeFiles(t, dir, map[string]string{"pages/index.html": "<h1>home", "private/passport.jpg": "private"})
	for _, step := range []struct {
		command, want string
		succeeds      bool
	}{
		{"import private family --skip dates", "", true},
		{"website publish pages family", `such as "passport.jpg"`, false},
		{"website publish pages family --yes", "1 uploaded", true},
		{"website publish pages family", "1 unchanged", true},
		{"bucket block-public family --enable", "", true},
		{"website publish pages family", "block-public family --disable", false},
	} {
		code, text := startGranary(t, dir, strings.Fields(step.command)...).awaitExit()
		if (code == 0) != step.succeeds || !strings.Contains(text, step.want) {
			t.Fatalf("%s: exit %d: %s; want %q", step.command, code, text, step.want)
		}
	}
}

// An alias publishes its bucket, and a folder that has become a link to another place keeps its pages.
func TestPublishByAliasBesideOutsideLink(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	startGranary(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0").awaitOutput(`eval "\$\(granary env\)"`)
	run := func(command, want string) {
		t.Helper()
		code, text := startGranary(t, dir, strings.Fields(command)...).awaitExit()
		if code != 0 || !strings.Contains(text, want) {
			t.Fatalf("%s: exit %d: %s; want %q", command, code, text, want)
		}
	}
	writeFiles(t, dir, map[string]string{"pages/index.html": "", "pages/p/1": "", "pages/old": "", "pages/.a": ""})
	run("bucket create blog", "")
	run("bucket alias blog www.example.org", "")
	run("website publish pages www.example.org", "3 uploaded")

	folder, outside := filepath.Join(dir, "pages/p"), filepath.Join(dir, "p")
	old := filepath.Join(dir, "pages/old")
	if err := errors.Join(os.Rename(folder, outside), os.Symlink(outside, folder), os.Remove(old)); err != nil {
		t.Fatal(err)
	}
	run("website publish pages www.example.org --delete", `1 deleted, 2 skipped (hidden, or no file inside the `+
		`directory), such as "p"`)
}

func TestPublishNeedsConsentToOpenIncompleteUploads(t *testing.T) {
	t.Parallel()
	c := startBackupCluster(t, 1, "granary init")
	c.s.runLines("granary key create main\ngranary bucket create family --owner main")
	c.connect()
	writeFiles(t, c.dir, map[string]string{"pages/index.html": "<h1>home"})
	c.send("POST", "/family/video.mp4?uploads", "")
	c.run(ExitFailed, `(?s)incomplete uploads.*"video.mp4".*--yes`, "website publish DIR/pages family")
	c.run(ExitFailed, `(?s)incomplete uploads.*"video.mp4".*--yes`, "bucket acls family --enable")
	c.run(0, "1 uploaded", "website publish DIR/pages family --yes")
}

func TestEnablingACLsNeedsConsentToRepublish(t *testing.T) {
	t.Parallel()
	c := startBackupCluster(t, 1, "granary init")
	c.s.runLines("granary key create main\ngranary bucket create family --owner main")
	c.connect()
	c.run(0, "", "bucket versioning family --enable")
	c.send("PUT", "/family/private", "")
	c.send("DELETE", "/family/private", "")
	c.run(0, "enabled", "bucket acls family --enable")
	c.send("PUT", "/family/passport", "", "X-Amz-Acl: public-read")
	c.run(0, "enabled", "bucket acls family --enable")
	c.run(0, "", "bucket private family")
	c.run(ExitFailed, `(?s)"passport".*--yes`, "bucket acls family --enable")
	writeFiles(t, c.dir, map[string]string{"acls.toml": "[buckets.family]\nowner = 'main'\nacls = true"})
	c.run(ExitFailed, `(?s)"passport".*bucket acls family --enable`, "apply -f DIR/acls.toml --yes")
	c.expectPublic(false, "family/passport")
	c.run(0, "enabled", "bucket acls family --enable --yes")
	c.expectPublic(true, "family/passport")
}
