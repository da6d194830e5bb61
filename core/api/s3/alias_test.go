package s3

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"granary/core/s3/auth"
)

// presigned returns a request for a URL that the admin has presigned with the given query.
func (w *world) presigned(method, path string, query url.Values, body string, headers ...string) ask {
	w.t.Helper()
	s := auth.Signer{Key: adminKey, Secret: "admin-secret", Region: region, Service: "s3"}
	r := auth.Request{Method: method, Path: path, Host: "s3.example.org", Header: http.Header{},
		Query: strings.ReplaceAll(query.Encode(), "+", "%20")}
	signed, err := s.Presign(&r, w.env.wall, time.Hour)
	if err != nil {
		w.t.Fatal(err)
	}
	return ask{method: method, target: path + "?" + signed, key: "-", body: body, headers: headers}
}

// A header in the query of a presigned PUT has the header's effect, or the request is rejected.
func TestHeadersInPresignedPut(t *testing.T) {
	for _, tt := range []struct {
		name, value string
		header      string
		status      int
	}{
		{"If-None-Match", "*", "", 412},
		{"if-none-match", "*", "", 412},
		{"If-None-Match", `"abc"`, "", 501},
		{"If-Match", md5Of("other"), "", 412},
		{"If-Match", md5Of("old"), "", 200},
		{"If-Match", md5Of("other"), "If-Match: " + md5Of("old"), 400},
		{"If-Unmodified-Since", "Thu, 01 Jan 2015 00:00:00 GMT", "", 501},
		{"Content-MD5", checksum(auth.MD5, "other"), "", 400},
		{"Content-MD5", checksum(auth.MD5, "new"), "", 200},
		{"x-amz-checksum-sha256", checksum(auth.SHA256, "other"), "", 400},
		{"x-amz-checksum-sha256", checksum(auth.SHA256, "new"), "", 200},
		{"x-amz-checksum-crc32", checksum(auth.CRC32, ""), "", 200}, // as SDKs presign
		{"x-amz-meta-a", "line\r\nbreak", "", 400},
		{"x-amz-meta-a b", "c", "", 400},
		{"x-granary-consistency", "invented", "", 400},
		{"Content-Length", "1", "", 200},
	} {
		w := newWorld(t)
		w.put("k", "old")
		a := w.presigned("PUT", "/bucket/k", url.Values{tt.name: {tt.value}}, "new", nonEmpty(tt.header)...)
		resp := w.do(a)
		_, stored := w.must(200, ask{method: "GET", target: "/bucket/k"})
		if resp.StatusCode != tt.status || (stored == "new") != (tt.status == 200) {
			t.Errorf("%s=%s: status %d, want %d; the object is %q: %s", tt.name, tt.value, resp.StatusCode, tt.status,
				stored, text(resp))
		}
	}
}

func nonEmpty(header string) []string {
	if header == "" {
		return nil
	}
	return []string{header}
}

// Stored headers in a presigned URL are stored, unless the client sends its own.
func TestStoredHeadersInPresignedPut(t *testing.T) {
	w := newWorld(t)
	w.must(200, w.presigned("PUT", "/bucket/k", url.Values{"Cache-Control": {"max-age=5"}, "Content-Type": {"a/b"}},
		"x", "Content-Type: c/d"))
	resp, _ := w.must(200, ask{method: "HEAD", target: "/bucket/k"})
	if h := resp.Header; h.Get("Cache-Control") != "max-age=5" || h.Get("Content-Type") != "c/d" {
		t.Errorf("stored headers: %v", h)
	}
}

// A presigned read honours the conditions in its query. An ordinary link may have any parameters.
func TestHeadersInQueryOfRead(t *testing.T) {
	w := newWorld(t)
	w.put("k", "content")
	w.must(412, w.presigned("GET", "/bucket/k", url.Values{"If-Match": {"other"}}, ""))
	w.must(206, ask{method: "GET", target: "/bucket/k?range=all", headers: []string{"Range: bytes=1-2"}})
}

// Whitespace around a value does not hide it from the conditions of a policy.
func TestPaddedValueMeetsPolicy(t *testing.T) {
	w := newWorld(t)
	w.must(204, ask{method: "PUT", target: "/bucket?policy", body: `{"Version":"2012-10-17","Statement":[` +
		denyIf("s3:PutObject", `"StringEquals":{"s3:x-amz-storage-class":"GLACIER"}`) + `]}`})
	for value, status := range map[string]int{" GLACIER": 403, "GLACIER\t": 403, "GLACIER\u00a0": 400} {
		w.must(status, w.presigned("PUT", "/bucket/k", url.Values{"x-amz-storage-class": {value}}, "x"))
		resp := w.serve(w.form(formAsk{fields: []string{"key=up/a", "x-amz-storage-class=" + value}}))
		if resp.StatusCode != status {
			t.Errorf("form with %q: status %d, want %d: %s", value, resp.StatusCode, status, text(resp))
		}
	}
	w.must(200, w.presigned("PUT", "/bucket/k", url.Values{"x-amz-storage-class": {" STANDARD_IA"}}, "x"))
}

// The holder of a presigned URL cannot drop its condition by imitating Signature Version 2.
func TestPresignedConditionCannotBeDropped(t *testing.T) {
	w := newWorld(t)
	w.put("k", "old")
	w.do(w.presigned("PUT", "/bucket/k", url.Values{"If-None-Match": {"*"}}, "new", "Authorization: AWS a:b"))
	if _, stored := w.must(200, ask{method: "GET", target: "/bucket/k"}); stored != "old" {
		t.Errorf("the object is %q", stored)
	}
}
