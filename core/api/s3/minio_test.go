package s3_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"
)

func TestMinIOHealthChecks(t *testing.T) {
	w := newWorld(t)
	var serving error
	w.config.CheckServing = func() error { return serving }
	w.restart()
	expect := func(status int) {
		t.Helper()
		for _, name := range []string{"live", "ready", "cluster", "cluster/read", "cluster?maintenance=false"} {
			for _, method := range []string{"GET", "HEAD"} {
				_, body := w.must(status, ask{method: method, target: "/minio/health/" + name, key: "-"})
				if body != "" {
					t.Errorf("%s reveals %q", name, body)
				}
			}
		}
	}

	expect(200)
	w.must(501, ask{method: "GET", target: "/minio/health/cluster?maintenance=true", key: "-"})
	for _, reason := range []*error{&serving, &w.ready} {
		*reason = errors.New("a private reason")
		expect(503)
		*reason = nil
	}

	// A bucket named minio neither disturbs the checks, nor has its objects hidden or revealed by them.
	const live = "/minio/health/live"
	expectObject := func(a ask) {
		t.Helper()
		if _, body := w.must(200, a); body != "content" {
			t.Errorf("%+v: got %q instead of the object", a, body)
		}
	}
	w.must(200, ask{method: "PUT", target: "/minio"})
	w.must(404, ask{method: "GET", target: live})
	w.must(200, ask{method: "PUT", target: live, body: "content"})
	expect(200)
	expectObject(ask{method: "GET", target: live})
	w.must(403, ask{method: "PUT", target: live, key: "-"})
	w.must(400, ask{method: "GET", target: live + "?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Signature=0", key: "-"})
	w.must(403, ask{method: "GET", host: "bucket.s3.example.org", target: live, key: "-"})

	public := strings.Replace(allowed("Allow", "*", "s3:GetObject", "/*"), "bucket", "minio", 1)
	w.must(204, ask{method: "PUT", target: "/minio?policy", body: `{"Statement":[` + public + `]}`})
	expectObject(ask{method: "GET", target: live, key: "-"})
	w.must(200, ask{method: "GET", target: "/minio/health/ready", key: "-"})

	// An object that cannot be served does not fail the check.
	w.must(200, ask{method: "PUT", target: live, body: "x", headers: customer(ssecPrefix, alice), tamper: byTLS})
	expect(200)
	serving = errors.New("stopping")
	expect(503)
}

// A request of mc admin looks like a PutObject for a bucket named minio, and must not succeed as one.
func TestMinIOAdminIsRefused(t *testing.T) {
	const target = "/minio/admin/v3/add-user?accessKey=anna"
	w := newWorld(t)
	w.must(200, ask{method: "PUT", target: "/minio"})
	for _, asAdminClient := range []func(*http.Request){
		func(r *http.Request) { r.Header.Set("User-Agent", "MinIO (linux; amd64) madmin-go/3.0.70 mc/1") },
		func(r *http.Request) {
			r.Header.Set("Authorization", strings.Replace(r.Header.Get("Authorization"), region, "", 1))
		},
	} {
		w.refused(501, "NotImplemented", ask{method: "PUT", target: target, tamper: asAdminClient})
	}
	w.must(404, ask{method: "GET", target: target})
	w.must(200, ask{method: "PUT", target: target})
}

// An extension of MinIO that would change what is stored or deleted is refused, and has no effect.
func TestMinIOExtensionsAreRefused(t *testing.T) {
	w := newWorld(t)
	w.put("a", "precious")
	const force = "X-Minio-Force-Delete: true"
	for _, c := range []struct{ method, target, header string }{
		{"PUT", "/bucket/a", "X-Amz-Meta-Snowball-Auto-Extract: true"},
		{"PUT", "/bucket/a?x-amz-meta-snowball-auto-extract=true", "Accept: */*"},
		{"PUT", "/bucket/a", "X-Minio-Source-Mtime: 2020-01-01T00:00:00Z"},
		{"PUT", "/bucket/a", "X-Minio-Meta-Color: red"},
		{"PUT", "/bucket/a", "X-Minio-Replication-Encrypted-Multipart: true"},
		{"PUT", "/bucket/a", "X-Minio-Internal-Encrypted-Multipart: true"},
		{"POST", "/bucket/a?uploads", "X-Minio-Source-Etag: 0"},
		{"POST", "/bucket", "X-Minio-Fanout-List: {}"},
		{"DELETE", "/bucket/a", "X-Minio-Source-DeleteMarker: true"},
		{"DELETE", "/bucket/a", force},
		{"POST", "/bucket?delete", force},
		{"DELETE", "/bucket", force},
		{"GET", "/bucket?list-type=2&prefix=a/", "X-Minio-Extract: true"},
	} {
		w.refused(501, "NotImplemented", ask{method: c.method, target: c.target, headers: []string{c.header}})
	}

	read := ask{method: "GET", target: "/bucket/a", headers: []string{"X-Minio-Source-Proxy-Request: false"}}
	if _, body := w.must(200, read); body != "precious" {
		t.Errorf("the object is now %q", body)
	}
	w.must(204, ask{method: "DELETE", target: "/bucket/a", headers: []string{"X-Minio-Force-Delete: false"}})
	w.must(204, ask{method: "DELETE", target: "/bucket", headers: []string{force}})
}
