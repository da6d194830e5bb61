package integration

import (
	"context"
	"strings"
	"testing"
	"time"

	"granary/core/store/bucket"
)

// checkNoDotSegments fails the test if the other store was sent a path with a dot segment.
func (e *externalStore) checkNoDotSegments(t *testing.T) {
	t.Helper()
	for _, line := range e.log {
		if path, _, _ := strings.Cut(strings.Fields(line)[2], "?"); strings.Contains(path, "/.") {
			t.Errorf("forwarded: %s", line)
		}
	}
}

// TestReadThroughDotSegments: keys with dot segments reach the source only if the operator allows it.
func TestReadThroughDotSegments(t *testing.T) {
	here, there, e := newImportingBucket(t)
	there.expect(200, "PUT", "/there/a/../b", []byte("literal"))
	for _, key := range []string{"a/../b", "./b", "a/..", "%2E%2E/b"} {
		here.expect(400, "GET", "/photos/"+key, nil)
		here.expect(400, "DELETE", "/photos/"+key, nil)
	}
	e.checkNoDotSegments(t)
	here.expect(404, "GET", "/photos/a../.../.b", nil)
	here.ok(e.w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		source := *b.Source
		source.AllowDotSegments = true
		return s.SetImportSource(ctx, b, &source)
	}))
	e.w.mustRun(t, time.Second)
	here.expectOnAllNodes("/photos/a/../b", []byte("literal"))
}

// TestReplicationOfDotSegmentKeys checks that a key with a dot segment stays pending, with a reason, until it
// is deleted or the operator allows such keys.
func TestReplicationOfDotSegmentKeys(t *testing.T) {
	w, c, e := newReplicatedBucket(t, 1, true, func(*testWorld) {})
	c.expect(200, "PUT", "/photos/../kept", []byte("a"))
	c.expect(200, "PUT", "/photos/../deleted", []byte("b"))
	w.mustRun(t, 30*time.Second)
	c.expect(204, "DELETE", "/photos/../deleted", nil)
	w.mustRun(t, 2*time.Minute)
	e.checkNoDotSegments(t)
	late := w.replicationBacklog(t).Pending
	if len(late) != 1 || !strings.Contains(late[0].Error, "--allow-dot-segments") {
		t.Errorf("waiting: %+v", late)
	}
	c.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		to := *b.Replication
		to.AllowDotSegments = true
		return s.SetReplication(ctx, b, &to)
	}))
	e.settle(t)
	if got := w.describeObjects(t, "there"); len(got) != 2 || !strings.HasPrefix(got[0], "../kept ") {
		t.Errorf("the other store has %q", got)
	}
}
