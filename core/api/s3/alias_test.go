package s3_test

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
	r := auth.Request{
		Method: method,
		Path:   path,
		Host:   "s3.example.org",
		Header: http.Header{},
		Query:  strings.ReplaceAll(query.Encode(), "+", "%20"),
	}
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
		{name: "If-None-Match", value: "*", status: 412},
		{name: "if-none-match", value: "*", status: 412},
		{name: "If-None-Match", value: `"abc"`, status: 501},
		{name: "If-Match", value: md5Of("other"), status: 412},
		{name: "If-Match", value: md5Of("old"), status: 200},
		{name: "If-Match", value: md5Of("other"), header: "If-Match: " + md5Of("old"), status: 400},
		{name: "If-Unmodified-Since", value: "Thu, 01 Jan 2015 00:00:00 GMT", status: 501},
		{name: "Content-MD5", value: checksum(auth.MD5, "other"), status: 400},
		{name: "Content-MD5", value: checksum(auth.MD5, "new"), status: 200},
		{name: "x-amz-checksum-sha256", value: checksum(auth.SHA256, "other"), status: 400},
		{name: "x-amz-checksum-sha256", value: checksum(auth.SHA256, "new"), status: 200},
		{name: "x-amz-checksum-crc32", value: checksum(auth.CRC32, ""), status: 200}, // as SDKs presign
		{name: "x-amz-meta-a", value: "line\r\nbreak", status: 400},
		{name: "x-amz-meta-a b", value: "c", status: 400},
		{name: "x-granary-consistency", value: "invented", status: 400},
		{name: "Content-Length", value: "1", status: 200},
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
	w.must(204, ask{
		method: "PUT",
		target: "/bucket?policy",
		body: `{"Version":"2012-10-17","Statement":[` +
			denyIf("s3:PutObject", `"StringEquals":{"s3:x-amz-storage-class":"GLACIER"}`) + `]}`,
	})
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
