package cli

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/tags"

	s3client "granary/core/s3/client"
)

// startDevStore starts a --dev store in dir and returns two S3 clients for it.
func startDevStore(t *testing.T, dir, bucket string) (*s3client.Bucket, *minio.Client) {
	t.Helper()
	startGranary(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0").awaitOutput(`eval "\$\(granary env\)"`)
	b := devStoreClient(t, dir, bucket)
	c, err := minio.New(strings.TrimPrefix(b.Endpoint, "http://"), &minio.Options{
		Region: "us-east-1",
		Creds:  credentials.NewStaticV4(b.Key, b.Secret, ""),
	})
	if err != nil {
		t.Fatal(err)
	}
	return b, c
}

// newBlockingProxy starts a proxy for an S3 endpoint that blocks requests for the given byte range until free
// is closed. It signals each blocked request on reached.
func newBlockingProxy(t *testing.T, endpoint, bytes string) (proxy string, reached, free chan struct{}) {
	to, err := url.Parse(endpoint)
	if err != nil {
		t.Fatal(err)
	}
	reached, free = make(chan struct{}, 100), make(chan struct{})
	pass := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(to)
		r.Out.Host = r.In.Host // the Host header is covered by the signature
	}}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.Header.Get("Range"), bytes) {
			reached <- struct{}{}
			select {
			case <-free:
			case <-r.Context().Done():
				return
			}
		}
		pass.ServeHTTP(w, r)
	}))
	t.Cleanup(s.Close)
	return s.URL, reached, free
}

// TestImport checks that a killed import resumes, and that content, ETags, content types, metadata, tags and
// versions are preserved. A further run copies nothing and keeps objects written since.
func TestImport(t *testing.T) {
	here, there := t.TempDir(), t.TempDir()
	from, old := startDevStore(t, there, "photos")
	to, c := startDevStore(t, here, "photos")
	ctx := t.Context()
	if err := from.CreateBucket(ctx); err != nil {
		t.Fatal(err)
	}
	if err := from.SetVersioning(ctx, s3client.VersioningEnabled); err != nil {
		t.Fatal(err)
	}
	put := func(c *minio.Client, key, text string) {
		t.Helper()
		if _, err := c.PutObject(ctx, "photos", key, strings.NewReader(text), int64(len(text)),
			minio.PutObjectOptions{
				ContentType:  "text/x",
				UserMetadata: map[string]string{"Color": "red"},
				UserTags:     map[string]string{"a b": "c+d"},
			}); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 39 {
		put(old, fmt.Sprintf("a b+/%d", i), fmt.Sprint(i))
	}
	// Dates are compared in whole seconds, so only an old date makes a later write newer however fast the test runs.
	longAgo := http.Header{s3client.HeaderModified: {"Wed, 01 Jan 2020 00:00:00 GMT"}}
	if _, err := from.Put(ctx, "a b+/old", longAgo, strings.NewReader("old"), 3); err != nil {
		t.Fatal(err)
	}
	put(old, "twice", "one")
	put(old, "twice", "two")
	if err := from.Delete(ctx, "twice", ""); err != nil {
		t.Fatal(err)
	}
	content := bytes.Repeat([]byte("0123456789abcdef"), 700_000) // three parts
	if _, err := old.PutObject(ctx, "photos", "big", bytes.NewReader(content), int64(len(content)),
		minio.PutObjectOptions{PartSize: 5 << 20}); err != nil {
		t.Fatal(err)
	}

	proxy, reached, free := newBlockingProxy(t, from.Endpoint, "bytes=5242880-") // the second part
	start := func(endpoint string, more ...string) *process {
		args := append([]string{"import", endpoint, "--key", from.Key}, more...)
		return startGranaryWithInput(t, here, from.Secret+"\n", args...)
	}
	killed := start(proxy, "photos")
	<-reached
	killed.cmd.Process.Kill()
	killed.awaitExit()
	close(free)
	if begun, err := to.ListUploads(ctx, "big"); err != nil || len(begun) != 1 {
		t.Errorf("unfinished uploads %v, %v; want one", begun, err)
	}

	all := `(?m)^photos +44 +11\.2 MB +all found, by checksum +0$`
	if code, text := start(proxy, "photos").awaitExit(); code != 0 || !regexp.MustCompile(all).MatchString(text) {
		t.Fatalf("exit %d: %s", code, text)
	}
	if got, want := listVersionsText(t, to), listVersionsText(t, from); got != want {
		t.Errorf("here:\n%s\nthere:\n%s", got, want)
	}
	if begun, err := to.ListUploads(ctx, "big"); err != nil || len(begun) != 0 {
		t.Errorf("the second run did not go on in the upload of the first: %v, %v", begun, err)
	}
	info, err := c.StatObject(ctx, "photos", "a b+/7", minio.StatObjectOptions{})
	if err != nil || info.ContentType != "text/x" || info.UserMetadata["Color"] != "red" {
		t.Errorf("%+v, %v", info, err)
	}
	var set *tags.Tags
	if set, err = c.GetObjectTagging(ctx, "photos", "a b+/7", minio.GetObjectTaggingOptions{}); err != nil ||
		set.ToMap()["a b"] != "c+d" {
		t.Errorf("%v, %v", set, err)
	}

	before := listVersionsText(t, to)
	put(c, "a b+/old", "written here")
	put(old, "new", "later")
	code, text := start(from.Endpoint, "photos").awaitExit()
	if code != 1 || !regexp.MustCompile(`(?m)^photos/a b\+/old: newer in the destination`).MatchString(text) ||
		!strings.Contains(text, "all but 1 key") {
		t.Errorf("exit %d: %s", code, text)
	}
	if got := strings.Count(listVersionsText(t, to), "\n") - strings.Count(before, "\n"); got != 2 {
		t.Errorf("%d more versions, want those two that were written", got)
	}
	if code, text := start(from.Endpoint, "photos", "--replace").awaitExit(); code != 0 {
		t.Errorf("exit %d: %s", code, text)
	}
}

// TestImportRestartsChangedObject checks that the interrupted upload of an object that has since changed in the
// source is aborted instead of resumed, even if only the metadata differs.
func TestImportRestartsChangedObject(t *testing.T) {
	here, ctx := t.TempDir(), t.Context()
	from, source := startDevStore(t, t.TempDir(), "photos")
	to, destination := startDevStore(t, here, "photos")
	if err := from.CreateBucket(ctx); err != nil {
		t.Fatal(err)
	}
	put := func(label string) {
		t.Helper()
		content := make([]byte, 5<<20+1)
		if _, err := source.PutObject(ctx, "photos", "big", bytes.NewReader(content), int64(len(content)),
			minio.PutObjectOptions{
				PartSize:     5 << 20,
				ContentType:  "text/" + label,
				UserMetadata: map[string]string{"V": label},
				UserTags:     map[string]string{"v": label},
			}); err != nil {
			t.Fatal(err)
		}
	}
	proxy, reached, free := newBlockingProxy(t, from.Endpoint, "bytes=5242880-") // the second part
	start := func() *process {
		return startGranaryWithInput(t, here, from.Secret+"\n", "import", proxy, "--key", from.Key, "photos")
	}
	put("old")
	killed := start()
	<-reached
	killed.cmd.Process.Kill()
	killed.awaitExit()
	close(free)

	put("new")
	if code, text := start().awaitExit(); code != 0 {
		t.Fatalf("exit %d: %s", code, text)
	}
	info, err := destination.StatObject(ctx, "photos", "big", minio.StatObjectOptions{})
	if err != nil || info.ContentType != "text/new" || info.UserMetadata["V"] != "new" {
		t.Errorf("content type %q, metadata %v, error %v; want the new values", info.ContentType, info.UserMetadata,
			err)
	}
	if set, err := to.Tags(ctx, "big", ""); err != nil || set.String() != "v=new" {
		t.Errorf("tags %v, error %v; want v=new", set, err)
	}
	if uploads, err := to.ListUploads(ctx, "big"); err != nil || len(uploads) != 0 {
		t.Errorf("incomplete uploads %v, error %v; want none", uploads, err)
	}
}

// TestImportPrefix checks that OLD/PREFIX:NEW imports only the versions under the prefix, without it, and with their
// parts, tags and locks.
func TestImportPrefix(t *testing.T) {
	here, ctx := t.TempDir(), t.Context()
	from, source := startDevStore(t, t.TempDir(), "shared")
	to, _ := startDevStore(t, here, "photos")
	if err := source.MakeBucket(ctx, "shared", minio.MakeBucketOptions{ObjectLocking: true}); err != nil {
		t.Fatal(err)
	}
	for _, object := range []struct {
		key  string
		size int64
	}{{"a:b/", 0}, {"a:b/x", 1}, {"a:b/x", 2}, {"a:b/big", 5<<20 + 1}, {"x", 3}, {"other/y", 4}} {
		if _, err := source.PutObject(ctx, "shared", object.key, bytes.NewReader(make([]byte, object.size)),
			object.size, minio.PutObjectOptions{
				PartSize:       5 << 20,
				SendContentMd5: true,
				UserTags:       map[string]string{"key": object.key},
			}); err != nil {
			t.Fatal(err)
		}
	}
	if err := from.SetLegalHold(ctx, "a:b/x", "", true); err != nil {
		t.Fatal(err)
	}
	run := func(code int, want string, args ...string) {
		t.Helper()
		args = append([]string{"import", from.Endpoint, "--key", from.Key}, args...)
		got, text := startGranaryWithInput(t, here, from.Secret+"\n", args...).awaitExit()
		if got != code || !regexp.MustCompile(want).MatchString(text) {
			t.Fatalf("%q: exit %d: %s\nwant %d: %s", args, got, text, code, want)
		}
	}

	run(2, "requires --skip settings", "shared/a:b/:photos")
	run(2, "excludes --read-through", "shared/a:b/:photos", "--skip", "settings", "--read-through")
	for range 2 {
		run(0, `photos +3 .* all found, by checksum +0`, "shared/a:b/:photos", "--skip", "settings")
	}
	run(1, `"x" would have no key`, "shared/x:photos", "--skip", "settings")

	want := ""
	for line := range strings.Lines(listVersionsText(t, from)) {
		if strings.Contains(line, "a:b/") && !strings.Contains(line, "a:b/ ") {
			want += strings.Replace(line, "a:b/", "", 1)
		}
	}
	if got := listVersionsText(t, to); got != want {
		t.Errorf("imported:\n%s\nwant:\n%s", got, want)
	}
	if set, err := to.Tags(ctx, "x", ""); err != nil || len(set) != 1 || set[0].Value != "a:b/x" {
		t.Errorf("tags %v, %v; want those of a:b/x", set, err)
	}
	if lock, err := to.ReadLock(ctx, "x", ""); err != nil || !lock.LegalHold {
		t.Errorf("lock %+v, %v; want a legal hold", lock, err)
	}
}

// listVersionsText lists a bucket's object versions as text, omitting version IDs.
func listVersionsText(t *testing.T, b *s3client.Bucket) string {
	t.Helper()
	text := ""
	for key, id := "", ""; ; {
		page, err := b.ListVersions(t.Context(), "", key, id)
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range page.Versions {
			text += fmt.Sprintln(v.XMLName.Local, v.Key, v.Size, v.ETag, v.LastModified.Unix())
		}
		if key, id = page.NextKey, page.NextVersion; key == "" {
			return text
		}
	}
}

// TestImportDirectory checks that files are imported as objects, and that a second run imports newly added
// files.
func TestImportDirectory(t *testing.T) {
	dir := t.TempDir()
	b, _ := startDevStore(t, dir, "files")
	writeFiles(t, dir, map[string]string{"f/a/x.html": "<p>", "f/a-b": "1", "f/a.txt": "22", "f/.hidden": "333"})
	granary := func(code int, want string, args ...string) {
		t.Helper()
		got, text := startGranary(t, dir, args...).awaitExit()
		if got != code || !regexp.MustCompile(want).MatchString(text) {
			t.Fatalf("%q: exit %d: %s; want %d, %s", args, got, text, code, want)
		}
	}
	granary(0, `files +4 +9 B +all found, by checksum +0`, "import", "f", "files")
	writeFiles(t, dir, map[string]string{"f/a.txt": "changed", "f/b.json.gz": ""})
	granary(0, `files +5 +14 B +all found, by checksum +0`, "import", "f", "files")
	if h, size, err := b.Head(t.Context(), "a/x.html", ""); err != nil || size != 3 ||
		!strings.HasPrefix(h.Get("Content-Type"), "text/html") {
		t.Errorf("%v, %d bytes, %v", h, size, err)
	}
	if h, _, err := b.Head(t.Context(), "b.json.gz", ""); err != nil || h.Get("Content-Encoding") != "" {
		t.Errorf("clients would decompress an archive: %v, %v", h, err)
	}
	granary(2, "one destination bucket", "import", "f")
	granary(2, "at least 1Mi", "import", "f", "files", "--rate", "1M")
	granary(1, "no such file", "import", filepath.Join("f", "none"), "files")

	writeFiles(t, dir, map[string]string{"f/cat.jpg/xl.meta": "XL2 "})
	granary(1, "xl.meta belongs to MinIO", "import", "f", "files")
	granary(0, `(?s)files +6 .*skipped on request: store-check`, "import", "f", "files", "--skip", "store-check")
}
