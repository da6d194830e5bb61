package admin_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/bucketapi"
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

// An operator is no stored key, so the buckets that it creates belong to one, with or without object lock.
func TestOperatorCreatesBucketsForKey(t *testing.T) {
	w := newCluster(t)
	for _, locked := range []bool{false, true} {
		name := fmt.Sprint("locked-", locked)
		create := httptest.NewRequest("PUT", s3Path("/"+name), nil)
		create.Header.Set("X-Amz-Bucket-Object-Lock-Enabled", fmt.Sprint(locked))
		w.serve(w.api().WithoutAuth(), create)

		var b bucketapi.Bucket
		w.must("GET", "/v1/buckets/"+name, "", &b)
		if b.Owner != "GKA" || b.ObjectLock != locked {
			t.Errorf("%s has the owner %q, and object lock: %v", name, b.Owner, b.ObjectLock)
		}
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
				err = errors.Join(m.Node.Identities().AdminTokens.Delete(ctx, deleted), m.Env.Sleep(ctx, 5*time.Second))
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
