package repository

import (
	"bytes"
	"context"
	"crypto/md5"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kopia/kopia/repo/blob"

	"granary/core/rt/outbound"
)

// TestEndpoint qualifies a real store. BACKUP_TEST_S3 is "URL KEY SECRET REGION", with the URL of an existing bucket.
func TestEndpoint(t *testing.T) {
	f := strings.Fields(os.Getenv("BACKUP_TEST_S3"))
	if len(f) != 4 {
		t.Skip("BACKUP_TEST_S3 is not set")
	}
	o := Options{Destination: Destination{f[0] + "/" + randomID(), f[1], f[2], f[3], ""}, Passphrase: passphrase}
	testLifecycle(t, o)
	o.Location = f[0]
	wantError(t, errorOf(Create(ctx, o)), ErrNotEmpty)
}

type endpointFunc func(*http.Request) (*http.Response, error)

func (f endpointFunc) Do(r *http.Request) (*http.Response, error) { return f(r) }

func respond(status int, body string) (*http.Response, error) {
	return &http.Response{
		StatusCode:    status,
		Header:        http.Header{},
		ContentLength: int64(len(body)),
		Body:          io.NopCloser(strings.NewReader(body)),
	}, nil
}

func newFakeBucket(t *testing.T, rate int64, endpoint endpointFunc) *bucket {
	o := Options{Destination: Destination{Location: "http://host/b/" + randomID(), Key: "key"}, RateLimit: rate}
	b := must(openBackend(o, false)).(*bucket)
	t.Cleanup(func() { b.close() })
	wantError(t, errorOf(openBackend(o, false)), ErrLocked)
	b.client.HTTP = endpoint
	b.reached.Store(true)
	return b
}

func TestOnlyNoSuchKeyMeansAbsent(t *testing.T) {
	for _, code := range []string{"NoSuchKey", "NoSuchBucket", ""} {
		b := newFakeBucket(t, 0, func(*http.Request) (*http.Response, error) {
			return respond(http.StatusNotFound, fmt.Sprintf("<Error><Code>%s</Code></Error>", code))
		})
		for _, err := range []error{errorOf(b.size(ctx, "p")), b.read(ctx, "p", 0, make([]byte, 1))} {
			if err == nil || (err == blob.ErrBlobNotFound) != (code == "NoSuchKey") {
				t.Errorf("code %q: %v", code, err)
			}
		}
	}
}

// TestSlowTransfer uploads for an hour of simulated time, after one request has stalled and another has failed.
func TestSlowTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		attempts := 0
		b := newFakeBucket(t, 10, func(r *http.Request) (*http.Response, error) {
			defer r.Body.Close()
			attempts++
			switch attempts {
			case 1:
				<-r.Context().Done()
				return nil, context.Canceled
			case 2:
				return respond(http.StatusServiceUnavailable, "")
			}
			body, _ := io.ReadAll(r.Body)
			response, _ := respond(http.StatusOK, "")
			response.Header.Set("ETag", fmt.Sprintf(`"%x"`, md5.Sum(body)))
			return response, r.Context().Err()
		})
		start := time.Now()
		check(t, b.write(ctx, "p", 36000, func() io.Reader { return bytes.NewReader(make([]byte, 36000)) }))
		if took := time.Since(start).Round(time.Minute); took != outbound.StallTimeout+time.Hour || attempts != 3 {
			t.Errorf("%d attempts took %v", attempts, took)
		}
	})
}

// TestBufferedUpload: a proxy accepts the whole body at once, and needs five minutes to forward it.
func TestBufferedUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFakeBucket(t, 0, func(r *http.Request) (*http.Response, error) {
			defer r.Body.Close()
			body, _ := io.ReadAll(r.Body)
			response, _ := respond(http.StatusOK, "")
			response.Header.Set("ETag", fmt.Sprintf(`"%x"`, md5.Sum(body)))
			return response, sleep(r.Context(), 5*time.Minute)
		})
		check(t, b.write(ctx, "p", 1<<20, func() io.Reader { return bytes.NewReader(make([]byte, 1<<20)) }))
	})
}
