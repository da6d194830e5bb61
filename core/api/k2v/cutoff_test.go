package k2v

import (
	"context"
	"crypto/sha256"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/limit"
	"granary/core/s3/auth"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// cutOffBuckets ends every running request, as a node does that has lost its lease.
type cutOffBuckets struct {
	nothing
	cancel context.CancelFunc // of the request; net/http calls it when the read deadline expires
}

func (b cutOffBuckets) RunRevocable(_ context.Context, u bucket.RequestAuthorization,
	_ func(context.Context) error) error {
	u.Abort()
	b.cancel()
	return quorum.ErrUnavailable
}

// TestCancelledRequestGets503 checks that a request cancelled by the node gets 503, and that its connection
// is not reused.
func TestCancelledRequestGets503(t *testing.T) {
	w, rec := newSigned(), httptest.NewRecorder()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r := httptest.NewRequestWithContext(ctx, "PUT", "/b/pk?sort_key=a", strings.NewReader("v"))
	signer := auth.Signer{Key: "GK", Secret: "secret", Region: "r", Service: SigningService, PathTwice: true}
	if _, err := signer.Sign(&auth.Request{
		Method:        r.Method,
		Path:          r.URL.Path,
		Query:         r.URL.RawQuery,
		Host:          r.Host,
		Header:        r.Header,
		ContentLength: r.ContentLength,
	}, time.Unix(1e9, 0),
		auth.PayloadHash(auth.Hashed, sha256.Sum256([]byte("v")))); err != nil {
		t.Fatal(err)
	}
	w.env.Go("request", func() {
		c := w.newConfig(t)
		c.Buckets = cutOffBuckets{nothing{t}, cancel}
		New(c).ServeHTTP(rec, r)
	})
	if err := w.s.Run(time.Minute); err != nil {
		t.Fatal(err)
	}
	if rec.Code != http.StatusServiceUnavailable || rec.Header().Get("Connection") != "close" {
		t.Errorf("%d %v %s", rec.Code, rec.Header(), rec.Body)
	}
}

// revokedKeys has a key that is revoked right after each request has been authenticated.
type revokedKeys struct{ nothing }

func (revokedKeys) RefreshCaller(context.Context, *identity.Caller) (*identity.Caller, error) {
	return nil, identity.ErrDenied
}

// TestRevocationDuringRateDelay checks that a request does not run if its key was revoked while it waited.
func TestRevocationDuringRateDelay(t *testing.T) {
	for delayed, want := range []int{http.StatusNoContent, http.StatusForbidden} {
		w := newSigned()
		w.configure = func(c *Config) {
			c.Keys, c.Rates = revokedKeys{nothing{t}}, limit.NewClientRateLimiter(w.env, 1, 0)
			for began := w.env.Now(); delayed == 1 && w.env.Now() == began; { // use up the key's burst
				if err := c.Rates.Admit(w.env.Background(), "GK"); err != nil {
					t.Error(err)
					return
				}
			}
		}
		if rec := w.ask(t, "PUT", "/b/pk", "sort_key=a", []byte("v")); rec.Code != want {
			t.Errorf("status %d, want %d: %s", rec.Code, want, rec.Body)
		}
	}
}
