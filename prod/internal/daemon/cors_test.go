package daemon

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"granary/core/s3/cors"
	"granary/core/s3/website"
)

// s3.cors_origins applies at every endpoint until a bucket has rules of its own, and grants no permission.
func TestDefaultCORSOrigins(t *testing.T) {
	const app, other = "https://app.example", "https://other.example"
	opts := options(t.TempDir())
	opts.Config.S3.CORSOrigins = []string{app}
	opts.Config.S3.Domains = []string{"s3.example"}
	opts.Config.Web.Domains = []string{"web.example"}
	d := start(t, opts)
	b, err := d.node.Buckets().ByName(t.Context(), DevBucket)
	if err == nil {
		err = d.node.Buckets().SetWebsite(t.Context(), b, &website.Config{Index: "index.html"})
	}
	if err != nil {
		t.Fatal(err)
	}

	expectOnly := func(allowed string, h http.Handler, url string) {
		t.Helper()
		for _, origin := range []string{app, other} {
			for _, method := range []string{"OPTIONS", "GET"} {
				r, w := httptest.NewRequest(method, url, nil), httptest.NewRecorder()
				r.Header = http.Header{"Origin": {origin}, "Access-Control-Request-Method": {"GET"}}
				h.ServeHTTP(w, r)
				isAllowed := w.Header().Get("Access-Control-Allow-Origin") != ""
				if isAllowed != (origin == allowed) || (method == "GET" && w.Code != http.StatusForbidden) {
					t.Errorf("%s %s from %s: %d %v", method, url, origin, w.Code, w.Header())
				}
			}
		}
	}
	expectAtAllEndpoints := func(allowed string) {
		t.Helper()
		expectOnly(allowed, d.node.S3(), "http://s3.example/demo/a")
		expectOnly(allowed, d.node.S3(), "http://demo.s3.example/a")
		expectOnly(allowed, d.node.K2V(), "http://k2v.example/demo")
		expectOnly(allowed, d.node.WebsiteHandler(), "http://demo.web.example/a")
	}

	expectAtAllEndpoints(app)
	expectOnly(app, d.node.S3(), "http://s3.example/")
	expectOnly(app, d.node.S3(), "http://s3.example/missing/a")
	expectOnly(app, d.node.K2V(), "http://k2v.example/missing")

	own := cors.Rules{{Origins: []string{other}, Methods: []string{"GET"}}}
	if err := d.node.Buckets().SetCORS(t.Context(), b, own); err != nil {
		t.Fatal(err)
	}
	expectAtAllEndpoints(other)
}
