package admin_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestOperatorResponsesStayPrivate checks that an object neither runs scripts at the console's address, nor is served
// by a cache to a client without the token.
func TestOperatorResponsesStayPrivate(t *testing.T) {
	w := newCluster(t)
	w.must("POST", "/v1/buckets/photos/cors/rules", `{"AllowedOrigins":["*"],"AllowedMethods":["GET"]}`, nil)
	put := httptest.NewRequest("PUT", s3Path("/photos/a"), strings.NewReader("<p>private</p>"))
	put.Header = http.Header{"Content-Type": {"text/html"}, "Cache-Control": {"public, max-age=600"}}
	w.serve(w.api().WithoutAuth(), put)
	got := w.ask("GET", s3Path("/photos/a"), w.tokens["keys"]).Result().Header
	if got.Get("Content-Type") != "text/html" || got.Get("Content-Security-Policy") != "sandbox" ||
		!slices.Contains(got["Vary"], "Authorization") {
		t.Errorf("the header is %v; want a full sandbox and Vary: Authorization", got)
	}
}

// stalledClient is a connection that calls stall instead of taking a response, and records whether it was interrupted.
type stalledClient struct {
	*httptest.ResponseRecorder
	stall       func()
	interrupted bool
}

func (c *stalledClient) Write(p []byte) (int, error) {
	c.stall()
	return len(p), nil
}

func (c *stalledClient) SetWriteDeadline(t time.Time) error {
	c.interrupted = !t.IsZero()
	return nil
}

// TestDeletedTokenRevokesOperator checks that a running download is interrupted when its own token is deleted.
func TestDeletedTokenRevokesOperator(t *testing.T) {
	w := newCluster(t)
	w.must("PUT", s3Path("/photos/a"), "data", nil)
	for _, deleted := range []string{"read", "keys"} {
		var err error
		m, client := w.Machines[0], &stalledClient{ResponseRecorder: httptest.NewRecorder()}
		w.run(func(ctx context.Context) {
			client.stall = func() {
				err = errors.Join(m.Node.Identities().DeleteToken(ctx, deleted), m.Env.Sleep(ctx, 5*time.Second))
			}
			r := httptest.NewRequestWithContext(ctx, "GET", s3Path("/photos/a"), nil)
			r.Header.Set("Authorization", "Bearer "+w.tokens["keys"])
			w.api().WithTokenAuth().ServeHTTP(client, r)
		})
		if err != nil || client.interrupted != (deleted == "keys") {
			t.Errorf("after deleting the token %s: interrupted is %v: %v", deleted, client.interrupted, err)
		}
	}
}
