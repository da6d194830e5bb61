package datacmd

import (
	"errors"
	"maps"
	"mime"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	s3client "granary/core/s3/client"
)

func TestListWebsiteFiles(t *testing.T) {
	dir := t.TempDir()
	site := filepath.Join(dir, "pages")
	published := []string{"index.html", "1.2/a.html", ".well-known/security.txt", "assets/.3f9a1c.js",
		"assets/...slug-Bx_3kA-z.css.gz"}
	skipped := []string{".env", ".3f9a1c.js", "assets/.env.js", "assets/.eslintrc.cjs", "assets/._a.3f9a1c.js"}
	var err error
	for _, name := range slices.Concat(published, skipped, []string{".git/a.3f9a1c.js", "../private"}) {
		name = filepath.Join(site, name)
		err = errors.Join(err, os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, nil, 0o600))
	}
	for name, target := range map[string]string{
		"../result": "pages",
		"home":      "index.html",
		"absolute":  filepath.Join(site, "index.html"),
		"latest":    "1.2",
		"1.2/top":   "..",
		"outside":   "../private",
		"parent":    "..",
		"settings":  ".env",
		"history":   ".git",
		"broken":    "nowhere",
		"loop":      "loop",
	} {
		err = errors.Join(err, os.Symlink(target, filepath.Join(site, name)))
	}
	if err = errors.Join(err, syscall.Mkfifo(filepath.Join(site, "pipe"), 0o600)); err != nil {
		t.Fatal(err)
	}
	published = append(published, "home", "absolute", "latest/a.html")
	skipped = append(skipped, ".git", "1.2/top", "latest/top", "outside", "parent", "settings", "history", "broken",
		"loop", "pipe")

	w, err := listWebsiteFiles(filepath.Join(dir, "result"))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range [][2][]string{{slices.Collect(maps.Keys(w.files)), published}, {w.skipped, skipped}} {
		got, want := slices.Sorted(slices.Values(c[0])), slices.Sorted(slices.Values(c[1]))
		if !slices.Equal(got, want) {
			t.Errorf("got %q\nwant %q", got, want)
		}
	}

	const emptyMD5 = "d41d8cd98f00b204e9800998ecf8427e" // so the file is read, but not sent
	p := websitePublisher{websiteFiles: w, objects: map[string]s3client.Version{"home": {ETag: emptyMD5}}}
	index := filepath.Join(site, "index.html")
	if err := errors.Join(p.uploadFile(t.Context(), "home"), os.Remove(index),
		os.Symlink("../private", index)); err != nil {
		t.Fatal(err)
	}
	if p.uploadFile(t.Context(), "home") == nil {
		t.Error("a file that has become a link to the outside is read")
	}
}

func TestUnchangedVariantIsUploadedAgain(t *testing.T) {
	for _, c := range []struct {
		localLag, bucketLag int64 // seconds from the original to the variant
		isWritten, want     bool
	}{
		{bucketLag: 1},
		{bucketLag: 1, isWritten: true, want: true},
		{bucketLag: 0, want: true},
		{bucketLag: -1, want: true},
		{localLag: -1, bucketLag: -1, isWritten: true},
	} {
		files := map[string]websiteFile{"a.js": {"a.js", 9, 1}, "a.js.gz": {"a.js.gz", 9 + c.localLag, 1}}
		p := websitePublisher{
			websiteFiles: &websiteFiles{files: files},
			objects: map[string]s3client.Version{
				"a.js":    {LastModified: time.Unix(9, 0)},
				"a.js.gz": {LastModified: time.Unix(9+c.bucketLag, 0)},
			},
		}
		if c.isWritten {
			p.written.Store("a.js", true)
		}
		if p.mayPrecedeOriginal("a.js.gz") != c.want || p.mayPrecedeOriginal("a.js") {
			t.Errorf("%+v: wrong result", c)
		}
	}
}

func TestHeadersOfSiteBuilders(t *testing.T) {
	if err := mime.AddExtensionType(".js", "text/plain"); err != nil { // a system's database can be wrong
		t.Fatal(err)
	}
	for key, want := range map[string]string{
		"app.js":       "text/javascript; charset=utf-8,",
		"library.cjs":  "text/javascript; charset=utf-8,",
		"game.data.gz": "application/octet-stream,gzip",
		"game.wasm.br": "application/wasm,br",
		"logo.svgz":    "image/svg+xml,gzip",
	} {
		h := websiteHeaders(key, nil)
		if got := h.Get("Content-Type") + "," + h.Get("Content-Encoding"); got != want {
			t.Errorf("%s: %s, want %s", key, got, want)
		}
	}
}

func TestDescribeAddress(t *testing.T) {
	for _, c := range []struct{ address, bucket, end string }{
		{"", "blog", "set web.listen."},
		{"https://blog.web.example/", "blog", "https://blog.web.example/"},
		{"http://blog.web.localhost:3902/", "blog", "website.md"},
		{"http://www.example.org:3902/", "www.example.org", "must point at a node in DNS."},
		{"https://www.example.org.web.example/", "www.example.org", "also at https://www.example.org/"},
	} {
		if got := describeAddress(c.address, c.bucket); !strings.HasSuffix(got, c.end+"\n") {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

func TestPublishedArchivesHaveNoContentEncoding(t *testing.T) {
	if err := mime.AddExtensionType(".tar", "application/x-tar"); err != nil { // as most systems do
		t.Fatal(err)
	}
	for key, want := range map[string]string{"app.js.gz": "gzip", "release.tar.gz": "", "export.gz": ""} {
		if got := websiteHeaders(key, nil).Get("Content-Encoding"); got != want {
			t.Errorf("%s has the encoding %q, want %q", key, got, want)
		}
	}
}

// A precompressed file is uploaded after its original, and pages after everything that they refer to.
func TestUploadOrder(t *testing.T) {
	for want, key := range []string{"app.js", "app.js.gz", "index.html", "index.html.br"} {
		if got := uploadPhase(key); got != want {
			t.Errorf("%s is uploaded in phase %d, want %d", key, got, want)
		}
	}
}
