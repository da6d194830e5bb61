package repository

import (
	"net/http"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// TestOutage breaks a download halfway, and then refuses connections for a while.
func TestOutage(t *testing.T) {
	for outage, want := range map[time.Duration]error{65 * time.Minute: nil, 3 * time.Hour: ErrOutage} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			isFirst := true
			warnings := 0
			b := newFakeBucket(t, 0, func(r *http.Request) (*http.Response, error) {
				if isFirst {
					isFirst = false
					response, _ := respond(http.StatusOK, "abc")
					response.ContentLength = 6
					return response, nil
				}
				if time.Since(start) < outage {
					return nil, syscall.ECONNREFUSED
				}
				response, _ := respond(http.StatusPartialContent, "def")
				response.Header.Set("Content-Range", "bytes 3-5/6")
				return response, nil
			})
			b.warnf = func(string, ...any) { warnings++ }

			got := make([]byte, 6)
			wantError(t, b.read(ctx, "p", 0, got), want)
			if (want == nil && string(got) != "abcdef") || warnings != 1 {
				t.Errorf("read %q, with %d warnings", got, warnings)
			}
			wantError(t, b.read(ctx, "p", 3, got[3:]), want)
			if took := time.Since(start); took > min(outage, outageMax)+time.Minute {
				t.Errorf("two reads took %v", took)
			}
		})
	}
}

func TestUnreadableBlobIsNoOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFakeBucket(t, 0, func(r *http.Request) (*http.Response, error) {
			if r.URL.Query().Has("prefix") {
				return respond(http.StatusOK, "<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>")
			}
			return respond(http.StatusInternalServerError, "")
		})
		start := time.Now()
		if err := b.read(ctx, "p", 0, make([]byte, 1)); err == nil || time.Since(start) > time.Minute {
			t.Errorf("got %v after %v", err, time.Since(start))
		}
		must(b.list(ctx, "p"))
	})
}
