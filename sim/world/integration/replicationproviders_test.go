package integration

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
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
