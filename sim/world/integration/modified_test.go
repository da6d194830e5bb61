package integration

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/store/bucket"
)

const (
	dateHeader = "X-Granary-Last-Modified"
	oldDate    = "Sat, 03 Feb 2001 04:05:06 GMT"
	olderDate  = "Fri, 02 Feb 2001 04:05:06 GMT"
)

// allowDates gives the client's access key the permission to set modification dates.
func (c *client) allowDates() {
	c.key.SetDates = true
	c.ok(c.w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, _ bucket.Bucket) error {
		_, err := s.Identities().PutKey(ctx, c.key)
		return err
	}))
	c.w.mustRun(c.t, time.Minute)
}

// An explicit date needs a permission. It appears in responses and listings and decides conditions and
// expiration, but does not order writes and is not inherited by a copy.
func TestExplicitDate(t *testing.T) {
	_, c := newBucket(t, 1)
	check := func(request string, status int, has string, headers ...string) {
		t.Helper()
		method, target, _ := strings.Cut(request, " ")
		got := c.do(method, target, nil, headers...)
		text := got.Header().Get("Last-Modified") + got.Header().Get("X-Amz-Expiration") + got.Body.String()
		if got.Code != status || !strings.Contains(text, has) {
			t.Errorf("%s %q: %d %s, want %d %s", request, headers, got.Code, text, status, has)
		}
	}
	check("PUT /photos/k", 403, "--set-dates", dateHeader, oldDate)
	check("HEAD /photos", 403, "", dateHeader, oldDate)
	c.allowDates()
	check("HEAD /photos", 200, "", dateHeader, oldDate)
	check("PUT /photos/k", 400, "HTTP date", dateHeader, "yesterday")
	c.expect(200, "PUT", "/photos?versioning",
		[]byte("<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"))
	check("PUT /photos/k", 200, "", dateHeader, oldDate)
	check("PUT /photos/k", 200, "", dateHeader, olderDate) // the later write wins despite its date
	check("GET /photos/k", 200, olderDate)
	check("GET /photos/k", 304, "", "If-Modified-Since", oldDate)
	check("GET /photos?list-type=2", 200, "2001-02-02T04:05:06")
	check("GET /photos?versions", 200, "2001-02-03T04:05:06")

	check("PUT /photos/copy", 501, "modification date", "X-Amz-Copy-Source", "photos/k", dateHeader, oldDate)
	check("PUT /photos/copy", 200, "", "X-Amz-Copy-Source", "photos/k")
	if h := c.expect(200, "HEAD", "/photos/copy", nil).Header(); h.Get(dateHeader) != "" ||
		h.Get("Last-Modified") == olderDate {
		t.Errorf("the copy has the date of its source: %v", h)
	}
	marker := c.do("DELETE", "/photos/gone", nil, dateHeader, oldDate).Header().Get("X-Amz-Version-Id")
	check("HEAD /photos/gone?versionId="+marker, 405, oldDate)

	c.expect(200, "PUT", "/photos?lifecycle", []byte("<LifecycleConfiguration><Rule><Status>Enabled</Status>"+
		"<Filter/><Expiration><Days>3000</Days></Expiration></Rule></LifecycleConfiguration>"))
	check("HEAD /photos/k", 200, "2009")
	c.w.mustRun(t, time.Hour)
	check("HEAD /photos/k", 404, "")
	check("HEAD /photos/copy", 200, "")
}

// Read-through records the keys that the source serves but does not list, until it is disabled.
func TestReadThroughRecordsUnlistedKeys(t *testing.T) {
	here, there, e := newImportingBucket(t)
	recorded := func(want ...string) {
		t.Helper()
		here.ok(here.w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
			got, err := s.UnlistedKeys(ctx, b.ID)
			if !slices.Equal(got, want) {
				t.Errorf("recorded %q, want %q", got, want)
			}
			return err
		}))
	}
	for _, key := range []string{"docs/a", "docs/b"} {
		there.expect(200, "PUT", "/there/"+key, []byte(key))
	}
	here.expectOnAllNodes("/photos/docs/b", []byte("docs/b"))
	recorded()
	here.w.Outside["old.example.org"] = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("list-type") {
			io.WriteString(w, "<ListBucketResult><Contents><Key>docs/b</Key></Contents></ListBucketResult>")
			return
		}
		e.ServeHTTP(w, r)
	})
	here.expect(200, "HEAD", "/photos/docs/a", nil)
	recorded("docs/a")
	here.ok(here.w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		return s.SetImportSource(ctx, b, nil)
	}))
	recorded()
}
