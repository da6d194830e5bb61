package cli

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	s3client "granary/core/s3/client"
)

// An object without tags costs the source two requests, and the tags of the others still arrive.
func TestImportRequestsPerObject(t *testing.T) {
	const objects = 50
	here, ctx := t.TempDir(), t.Context()
	from, _ := startDevStore(t, t.TempDir(), "photos")
	to, _ := startDevStore(t, here, "photos")
	if err := from.CreateBucket(ctx); err != nil {
		t.Fatal(err)
	}
	for n := range objects {
		h := http.Header{}
		if n == objects-1 {
			h.Set("X-Amz-Tagging", "keep=yes")
		}
		if _, err := from.Put(ctx, fmt.Sprint(n), h, strings.NewReader("x"), 1); err != nil {
			t.Fatal(err)
		}
	}

	source, err := url.Parse(from.Endpoint)
	if err != nil {
		t.Fatal(err)
	}
	var requests atomic.Int64
	proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		if len(r.In.URL.Path) > len("/photos/") {
			requests.Add(1)
		}
		r.SetURL(source)
		r.Out.Host = r.In.Host
	}})
	defer proxy.Close()

	code, text := startGranaryWithInput(t, here, from.Secret+"\n", "import", proxy.URL, "--key", from.Key,
		"photos").awaitExit()
	if got, want := requests.Load(), int64(2*objects+3); code != 0 || got > want {
		t.Errorf("exit %d after %d requests, want at most %d: %s", code, got, want, text)
	}
	if tags, err := to.Tags(ctx, fmt.Sprint(objects-1), ""); err != nil || tags.String() != "keep=yes" {
		t.Errorf("tags %v, error %v; want keep=yes", tags, err)
	}
}

// Only one pass reads a file. A change that keeps its size and date is copied nonetheless, and a client's object of
// that size and date is reported.
func TestImportReadsFilesOfUnchangedDate(t *testing.T) {
	dir, ctx := t.TempDir(), t.Context()
	b, _ := startDevStore(t, dir, "files")
	date := time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	importFile := func(content string, wantCode int, wantContent string) {
		t.Helper()
		writeFiles(t, dir, map[string]string{"f/a": content})
		if err := os.Chtimes(filepath.Join(dir, "f/a"), date, date); err != nil {
			t.Fatal(err)
		}
		code, text := startGranary(t, dir, "import", "f", "files").awaitExit()
		if got, err := b.Get(ctx, "a", 100); code != wantCode || string(got) != wantContent || err != nil {
			t.Errorf("exit %d, content %q, error %v; want %d and %q: %s", code, got, err, wantCode, wantContent, text)
		}
	}
	importFile("one", 0, "one")
	importFile("two", 0, "two")

	dated := http.Header{s3client.HeaderModified: {date.Format(http.TimeFormat)}}
	if _, err := b.Put(ctx, "a", dated, strings.NewReader("own"), 3); err != nil {
		t.Fatal(err)
	}
	importFile("two", 1, "own")
}
