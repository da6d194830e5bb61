package integration

import (
	"context"
	"strings"
	"testing"
	"time"

	"granary/core/store/bucket"
)

// A bucket at its quota rejects writes that would grow it, and explains why. Overwrites and deletions still
// work through any node, and free space.
func TestQuotaRejectsGrowthOfFullBucket(t *testing.T) {
	w, c := newBucket(t, 5)
	set := func(q bucket.Quota) {
		t.Helper()
		c.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
			_, err := s.SetQuota(ctx, b, func(now *bucket.Quota) { *now = q })
			return err
		}))
		w.mustRun(t, 5*time.Second)
	}
	refused := func(c *client, target string, size int, text string) {
		t.Helper()
		a := c.expect(403, "PUT", target, content(size))
		if !strings.Contains(a.Body.String(), "<Code>QuotaExceeded</Code>") ||
			!strings.Contains(a.Body.String(), text) {
			t.Errorf("PUT %s: %s", target, a.Body)
		}
	}
	set(bucket.Quota{Bytes: 10_800})
	c.expect(200, "PUT", "/photos/a", content(6000))
	refused(c, "/photos/b", 6000, "the quota of bucket photos is 10800 bytes: 6257 are in use, and this would add 6257")
	refused(c.from(1), "/photos/b", 6000, "6204 are in use") // counted, not estimated
	c.from(2).expect(200, "PUT", "/photos/a", content(6000))
	c.from(1).expect(204, "DELETE", "/photos/a", nil)
	w.mustRun(t, 2*time.Second)
	c.expect(200, "PUT", "/photos/b", content(6000))

	up := c.expect(200, "POST", "/photos/c?uploads", nil).Body.String()
	_, up, _ = strings.Cut(up, "<UploadId>")
	up, _, _ = strings.Cut(up, "</UploadId>")
	refused(c, "/photos/c?partNumber=1&uploadId="+up, 6000, "6514 are in use")
	part := c.expect(200, "PUT", "/photos/c?partNumber=1&uploadId="+up, content(4000))
	refused(c, "/photos/d", 1, "10771 are in use")
	c.expect(200, "POST", "/photos/c?uploadId="+up, []byte("<CompleteMultipartUpload><Part><PartNumber>1"+
		"</PartNumber><ETag>"+part.Header().Get("ETag")+"</ETag></Part></CompleteMultipartUpload>"))
	w.mustRun(t, 2*time.Second)
	refused(c, "/photos/d", 100, "would add 357")
	set(bucket.Quota{})
	c.expect(200, "PUT", "/photos/d", content(6000))
}

// On a fast network, a node acknowledges a deletion before its own replica has committed it. The room that the
// deletion has made is nevertheless available to the client's next request.
func TestDeletionFreesQuotaAtOnce(t *testing.T) {
	o := zoneOptions(1, time.Millisecond)
	o.CommitLatency = 10 * time.Millisecond
	w, c := withBucket(t, o)
	c.expect(200, "PUT", "/photos/old", content(100))
	c.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		_, err := s.SetQuota(ctx, b, func(q *bucket.Quota) { q.Objects = 1 })
		return err
	}))
	c.expect(403, "PUT", "/photos/new", content(100))
	w.mustRun(t, 15*time.Second) // the cached usage expires

	c.expect(204, "DELETE", "/photos/old", nil)
	c.expect(200, "PUT", "/photos/new", content(100))
}
