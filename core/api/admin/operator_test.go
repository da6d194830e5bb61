package admin

import (
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"granary/core/api/internal/signer"
)

// cacheablePage responds as S3 does for an HTML object with a public Cache-Control, in a bucket with CORS rules.
type cacheablePage struct{}

func (cacheablePage) ServeOperator(w http.ResponseWriter, _ *http.Request, _ signer.Operator) {
	w.Header().Set("Cache-Control", "public, max-age=600")
	w.Header().Set("Content-Security-Policy", "sandbox allow-scripts")
	w.Header().Set("Vary", "Origin")
	io.WriteString(w, "<p>private</p>")
}

// TestOperatorResponsesStayPrivate checks that an object neither runs scripts at the console's address, nor is served
// by a cache to a client without the token.
func TestOperatorResponsesStayPrivate(t *testing.T) {
	w, rec := newWorld(), httptest.NewRecorder()
	w.reconfigure(func(c *Config) { c.S3 = cacheablePage{} })
	w.api.WithoutAuth().ServeHTTP(rec, httptest.NewRequest("GET", "/v1/s3?request=/photos/a", nil))
	got := rec.Result().Header
	if got.Get("Content-Security-Policy") != "sandbox" || !slices.Contains(got["Vary"], "Authorization") {
		t.Errorf("the header is %v; want a full sandbox and Vary: Authorization", got)
	}
}
