package integration

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"
)

// An object whose parts the destination refuses arrives in equal ones, and is recognized afterwards. The destination
// also denies its settings, as Cloudflare R2 does for a token that is confined to one bucket.
func TestReplicationInEqualParts(t *testing.T) {
	w, c, e := newSingleSource(t, false)
	e.fails = func(r *http.Request) (int, bool) {
		return map[bool]int{true: http.StatusForbidden}[r.URL.Query().Has("object-lock")], false
	}
	e.respond = func(r *httptest.ResponseRecorder) { r.Header().Del("Server") }
	w.Outside["s3.example.org"] = http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("partNumber") == "1001" {
			out.WriteHeader(http.StatusBadRequest)
			fmt.Fprint(out, "<Error><Code>InvalidArgument</Code></Error>")
			return
		}
		e.ServeHTTP(out, r)
	})

	id := textBetween(c.expect(200, "POST", "/photos/film?uploads", nil).Body.String(), "<UploadId>", "<")
	var list strings.Builder
	var whole []byte
	for i, size := range []int{5 << 20, 7} {
		n := 1000 + i
		part := c.expect(200, "PUT", fmt.Sprintf("/photos/film?partNumber=%d&uploadId=%s", n, id), content(size))
		fmt.Fprintf(&list, "<Part><PartNumber>%d</PartNumber><ETag>%s</ETag></Part>", n, part.Header().Get("ETag"))
		whole = append(whole, content(size)...)
	}
	c.expect(200, "POST", "/photos/film?uploadId="+id, []byte("<CompleteMultipartUpload>"+list.String()+
		"</CompleteMultipartUpload>"))

	c.setDestination(e.target())
	replica := &client{t: t, w: w, key: e.key}
	if got := replica.expect(200, "GET", "/there/film", nil).Body.Bytes(); !bytes.Equal(got, whole) {
		t.Errorf("the copy has %d bytes that differ from the original's %d", len(got), len(whole))
	}
	e.log = nil
	c.setDestination(e.target())
	if e.count("partNumber") > 0 {
		t.Errorf("the object was sent again:\n%s", strings.Join(e.log, "\n"))
	}
}

// A destination on a file system that ignores case must not lose an object to a key in another case.
func TestKeysThatDifferInCase(t *testing.T) {
	for _, ignoresCase := range []bool{false, true} {
		w, c, e := newSingleSource(t, false)
		e.respond = func(r *httptest.ResponseRecorder) { r.Header().Del("Server") }
		if ignoresCase {
			e.rewriteURLs(func(u *url.URL) { u.Path, u.RawPath = strings.ToLower(u.Path), "" })
		}
		c.putVersion("photo", "first")
		c.setDestination(e.target())
		c.putVersion("Photo", "other")
		w.mustRun(t, 10*time.Second)
		if s := w.replicationBacklog(t); (s.Failed == 1) != ignoresCase {
			t.Errorf("ignoresCase=%v: with both keys at the source: %+v", ignoresCase, s)
		}
		c.expect(204, "DELETE", "/photos/Photo", nil)
		e.expectSameVersions(t)
		c.putVersion("photo", "second")
		e.expectSameVersions(t)
	}
}

// Each of several consecutive objects is sent when it is signaled, and not at the next poll.
func TestReplicationStartsAtOnce(t *testing.T) {
	w, c, e := newSingleSource(t, false)
	c.setDestination(e.target())
	replica := &client{t: t, w: w, key: e.key}
	for _, key := range []string{"a", "b", "c"} {
		c.putVersion(key, key)
		w.mustRun(t, 300*time.Millisecond)
		replica.expect(200, "HEAD", "/there/"+key, nil)
	}
}
