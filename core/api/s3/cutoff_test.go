package s3_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"granary/core/cluster/quorum"
	"granary/core/store/bucket"
)

// cutOffBuckets ends every running request, as a node does that has lost its lease.
type cutOffBuckets struct{ *bucket.Store }

func (cutOffBuckets) RunRevocable(ctx context.Context, u bucket.RequestAuthorization,
	_ func(context.Context) error) error {
	if u.Abort(); u.Writes {
		<-ctx.Done() // net/http takes the expired read deadline for a disconnect
	}
	return quorum.ErrUnavailable
}

// TestCancelledRequestGets503 checks over real connections that a request cancelled by the node gets 503 and
// is not counted as abandoned by its client, and that a connection whose context net/http has cancelled is
// not reused.
func TestCancelledRequestGets503(t *testing.T) {
	w := newWorld(t)
	w.config.Buckets = cutOffBuckets{w.host.Node.Buckets()}
	w.restart()
	server := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body) // the request waits for a quorum, not for its body
		w.ServeHTTP(rw, r)
	}))
	defer server.Close()
	for _, a := range []ask{{method: "GET"}, {method: "PUT", body: "hello"}, {method: "GET"}} {
		a.target = "/bucket/a"
		r, err := http.NewRequest(a.method, server.URL+a.target, strings.NewReader(a.body))
		if err != nil {
			t.Fatal(err)
		}
		signed := w.request(a)
		r.Host, r.Header = signed.Host, signed.Header
		resp, err := server.Client().Do(r)
		if err != nil {
			t.Errorf("%s: %v", a.method, err)
			continue
		}
		if said := text(resp); resp.StatusCode != 503 || resp.Close != (a.body != "") {
			t.Errorf("%s: status %d, close %v: %s", a.method, resp.StatusCode, resp.Close, said)
		}
	}
}
