package cli

import (
	"encoding/xml"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	s3client "granary/core/s3/client"
	"granary/prod/internal/cli/internal/app"
)

// TestRestoreObjects checks that a restore returns an object to an earlier state and keeps all its versions,
// and that unversioned buckets are left unchanged.
func TestRestoreObjects(t *testing.T) {
	dir := t.TempDir()
	server := startGranary(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0")
	server.awaitOutput(`eval "\$\(granary env\)"`)
	granary := func(code int, want string, args ...string) {
		t.Helper()
		got, text := startGranary(t, dir, args...).awaitExit()
		if got != code || !regexp.MustCompile(want).MatchString(text) {
			t.Fatalf("%q: exit %d: %s; want %d, %s", args, got, text, code, want)
		}
	}
	writeFiles(t, dir, map[string]string{"pages/index.html": "one"})
	granary(0, "1 uploaded", "website", "publish", "pages", "blog")
	granary(1, "granary backup restore", "object", "restore", "blog", "index.html", "--at", "1h")
	b, ctx := devStoreClient(t, dir, "blog"), t.Context()
	if err := b.SetVersioning(ctx, s3client.VersioningEnabled); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Put(ctx, "index.html", nil, strings.NewReader("two"), 3); err != nil {
		t.Fatal(err)
	}
	granary(0, `(?s)TIME.* 3 ?B .*latest.* 3 ?B +null`, "object", "history", "blog", "index.html")
	granary(0, "0 restored, 0 deleted, 1 unchanged", "object", "restore", "blog", "index.html", "--at", "0s")

	// The listing cannot show whether the object is newer, or whether its version of that time has expired.
	restore := []string{"object", "restore", "blog", "", "--prefix", "--at", "1h"}
	granary(0, `0 deleted, 0 unchanged\nkept: "index.html"\n.*expired.*--delete-newer`, restore...)
	granary(0, "(?s)Dry run.*1 deleted", append(restore, "--delete-newer", "--dry-run")...)
	granary(0, "1 deleted", append(restore, "--delete-newer")...)
	granary(0, `(?s)deleted .*latest.* 3 ?B +null`, "object", "history", "blog", "index.html")
}

// TestRestoreFollowsRenames checks that files in a place get back their names and contents after they were renamed
// and overwritten, and that undelete does not take a rename for a deletion.
func TestRestoreFollowsRenames(t *testing.T) {
	s := startTestStore(t)
	s.run(0, "", "group create family")
	s.run(0, "", "place create group/family")
	s.run(0, "", "bucket allow family --key anna --read --write")
	member, ctx := s.client("family"), t.Context()
	operator, err := (&app.App{
		Ctx: ctx,
		Invocation: app.Invocation{Env: []string{
			"GRANARY_DATA_DIR=" + s.dir + "/granary-data"}},
	}).NewS3Client("family", "")
	if err != nil {
		t.Fatal(err)
	}
	put := func(b *s3client.Bucket, key, content string, h http.Header) {
		t.Helper()
		if _, err := b.Put(ctx, key, h, strings.NewReader(content), int64(len(content))); err != nil {
			t.Fatal(err)
		}
	}
	rename := func(keys ...string) {
		t.Helper()
		for i, key := range keys[1:] {
			move := http.Header{"X-Amz-Metadata-Directive": {"MOVE"}}
			if err := member.CopyVersion(ctx, key, keys[i], "", move); err != nil {
				t.Fatal(err)
			}
		}
	}
	expectFiles := func(want map[string]string) {
		t.Helper()
		page, err := member.List(ctx, "", "")
		got := map[string]string{}
		for _, v := range page.Versions {
			content, getErr := member.Get(ctx, v.Key, 100)
			got[v.Key], err = string(content), errors.Join(err, getErr)
		}
		if err != nil || !maps.Equal(got, want) {
			t.Fatalf("the place has %v, %v; want %v", got, err, want)
		}
	}

	longAgo := http.Header{s3client.HeaderModified: {"Wed, 01 Jan 2020 00:00:00 GMT"}}
	put(operator, "docs/a +%", "draft", longAgo)
	for _, key := range []string{"docs/a +%", "docs/b", "docs/c", "d"} {
		put(operator, key, "final "+key, longAgo)
	}
	rename("docs/a +%", "docs/1")
	put(member, "docs/1", "junk", nil)
	rename("docs/b", "2", "3", "4", "5", "6", "7", "8")
	rename("docs/c", "docs/9")
	rename("d", "docs/d")
	if page, err := member.ListVersions(ctx, "8", "", ""); err != nil || page.Versions[0].FormerVersions != nil {
		t.Errorf("a listing with a prefix reveals former keys: %+v, %v", page, err)
	}

	s.run(0, "renamed .*latest", "object history family docs/b")
	s.run(0, `^0 objects undeleted\nskipped, because it was renamed.*"docs/a \+%"`,
		"object undelete family docs/ --prefix")
	s.run(0, `3 restored, 2 deleted, 0 unchanged\nkept: "docs/d"`,
		"object restore family docs/ --prefix --at 2021-01-01 --delete-newer")
	expectFiles(map[string]string{
		"docs/a +%": "final docs/a +%",
		"docs/b":    "final docs/b",
		"docs/c":    "final docs/c",
		"docs/d":    "final d",
		"8":         "final docs/b",
	})

	// A repetition needs no further quota, but equal content does not hide a change of the headers or the tags.
	const again = "object restore family docs/ --prefix --at 2021-01-01"
	s.run(0, "\n0 restored, 0 deleted, 5 unchanged", again)
	put(member, "docs/b", "final docs/b", http.Header{"X-Amz-Meta-Owner": {"other"}})
	put(member, "docs/c", "final docs/c", http.Header{"X-Amz-Tagging": {"a=b"}})
	s.run(0, "\n2 restored", again)
}

// TestRestoreFailures checks that failed copies are reported, including errors after status 200, while the
// other objects are restored. Restoring a single object must not fetch further listing pages.
func TestRestoreFailures(t *testing.T) {
	changed := func(key string) string {
		return "<Version><Key>" + key + "</Key><VersionId>2</VersionId>" +
			"<LastModified>2026-01-03T00:00:00Z</LastModified></Version><Version><Key>" + key +
			"</Key><VersionId>1</VersionId><LastModified>2026-01-01T00:00:00Z</LastModified></Version>"
	}
	var further atomic.Int32 // pages
	s3 := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		switch {
		case query.Has("versioning"):
			io.WriteString(w, "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
		case query.Has("key-marker"):
			further.Add(1)
			io.WriteString(w, "<ListVersionsResult>"+changed("a3")+"</ListVersionsResult>")
		case query.Has("versions"):
			io.WriteString(w, "<ListVersionsResult><IsTruncated>true</IsTruncated><NextKeyMarker>a2"+
				"</NextKeyMarker>"+changed("a")+changed("a2")+"</ListVersionsResult>")
		case r.URL.Path == "/vault/a":
			w.WriteHeader(http.StatusBadRequest)
			io.WriteString(w, "<Error><Code>InvalidRequest</Code></Error>")
		case r.URL.Path == "/vault/a2":
			io.WriteString(w, xml.Header+"  <Error><Code>InternalError</Code></Error>")
		default:
			io.WriteString(w, "<CopyObjectResult></CopyObjectResult>")
		}
	}))
	defer s3.Close()
	t.Setenv("AWS_ENDPOINT_URL", s3.URL)
	t.Setenv("AWS_ACCESS_KEY_ID", "GK1")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	for _, c := range []struct {
		flag, want string
		further    int32
	}{
		{flag: "--prefix=false", want: `\n0 restored, .*\nfailed: "a": .*\n.* 1 object not restored`, further: 0},
		{
			flag:    "--prefix",
			want:    `\n1 restored, .*\nfailed: "a": .*\nfailed: "a2": .*\n.*\n.* 2 objects not restored`,
			further: 1,
		},
	} {
		code, text := startGranary(t, t.TempDir(), "object", "restore", "vault", "a", "--at", "2026-01-02T00:00:00Z",
			c.flag).awaitExit()
		if code != 1 || !regexp.MustCompile(c.want).MatchString(text) || further.Load() != c.further {
			t.Errorf("%s: exit %d, %d further pages: %s; want %s", c.flag, code, further.Load(), text, c.want)
		}
	}
}

// devStoreClient returns an S3 client for a bucket of the --dev store in dir.
func devStoreClient(t *testing.T, dir, bucket string) *s3client.Bucket {
	t.Helper()
	_, text := startGranary(t, dir, "env").awaitExit()
	var env []string
	for _, m := range regexp.MustCompile(`(?m)^export (\w+)='?([^'\n]*)`).FindAllStringSubmatch(text, -1) {
		env = append(env, m[1]+"="+m[2])
	}
	b, err := (&app.App{Invocation: app.Invocation{Env: env}}).NewS3Client(bucket, "")
	if err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	return b
}
