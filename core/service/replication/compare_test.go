package replication

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/sim/sched"
)

// uniformDestination describes every object as one byte with the same header, and counts the requests.
type uniformDestination struct {
	header   http.Header
	requests int
}

func (d *uniformDestination) Do(*http.Request) (*http.Response, error) {
	d.requests++
	return &http.Response{StatusCode: http.StatusOK, Header: d.header, ContentLength: 1, Body: http.NoBody}, nil
}

// After a restart, one request shows that the ETags of a destination are no reason to queue its keys.
func TestComparisonRecognizesOpaqueETags(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	t.Cleanup(s.Stop)
	env := s.NewEnv(rt.NodeID{1}, "a")
	source := object.Info{Size: 1, ETag: strings.Repeat("a", 32), VersionName: "current"}
	other := strings.Repeat("b", 32)
	env.Go("test", func() {
		for _, c := range []struct {
			etag, header, value string
			isOpaque            bool
		}{
			{other, "X-Amz-Server-Side-Encryption", "aws:kms", true},
			{other, s3client.HeaderSourceVersion, "current", true},
			{other, s3client.HeaderSourceVersion, "older", false},
			{source.ETag, s3client.HeaderSourceVersion, "current", false}, // replicated since the listing
		} {
			remote := &uniformDestination{header: http.Header{"Etag": {`"` + c.etag + `"`}}}
			remote.header.Set(c.header, c.value)
			client := s3client.Bucket{Env: env, HTTP: remote, Endpoint: "http://127.0.0.1", Name: "backup"}
			client.Traits = new(s3client.Traits)
			l := remoteListing{
				dest:       &destination{Bucket: client, observations: &observations{}},
				headSource: func(object.Key) (object.Info, error) { return source, nil },
			}
			for _, key := range []object.Key{"a", "b"} {
				l.page.Versions = []s3client.Version{{Key: string(key), Size: 1, ETag: other}}
				found, err := l.hasObject(env.Background(), object.ListEntry{Key: key, Size: 1, ETag: source.ETag})
				if found != c.isOpaque || err != nil || (found && remote.requests != 1) {
					t.Errorf("%+v: %s is found: %v, %v, after %d requests", c, key, found, err, remote.requests)
				}
			}
		}
	})
	if err := s.Run(time.Minute); err != nil {
		t.Fatal(err)
	}
}

// A loss is reported even if the source's object cannot be read, unless it has been deleted.
func TestLossDespiteFailedRead(t *testing.T) {
	for readErr, want := range map[error]bool{context.DeadlineExceeded: true, object.ErrNoSuchKey: false} {
		l := remoteListing{headSource: func(object.Key) (object.Info, error) { return object.Info{}, readErr }}
		if got := l.hasLost(object.ListEntry{Key: "a", Modified: time.Unix(1, 0)}, time.Unix(2, 0)); got != want {
			t.Errorf("after %v, the object counts as lost: %v", readErr, got)
		}
	}
}

// A destination that is set while the node is down must not inherit the warning about its predecessor.
func TestLossConcernsOneDestination(t *testing.T) {
	countdownOf := func(name, key string) string {
		target := bucket.ReplicationTarget{Bucket: name, Key: key}
		return new(bucketReplicator).lossCountdown(&destination{target: target})
	}
	if old := countdownOf("old", "a"); old == countdownOf("new", "a") || old != countdownOf("old", "b") {
		t.Errorf("the name %q must depend on the destination, and not on its credentials", old)
	}
}
