package replication

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/internal/store/object/changefeed"
	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/core/store/object"
	"granary/core/store/object/model"
	"granary/sim/sched"
)

// TestMatchesSource: a destination object matches if its content and metadata equal the source's; other
// headers are ignored.
func TestMatchesSource(t *testing.T) {
	info := object.Info{Size: 3, ETag: "00", Headers: []object.Header{
		{Name: "Content-Type", Value: "text/plain"}, {Name: object.HeaderClass, Value: "GLACIER"},
		{Name: object.HeaderTagging, Value: "a=b"}, {Name: "x-amz-meta-color", Value: "red"}}}
	there := http.Header{"Etag": {`"00"`}, "Content-Type": {"text/plain"}, "X-Amz-Meta-Color": {"red"},
		s3client.HeaderSourceVersion: {"v1"}, "Server": {"other"}}
	if !matchesSource(&info, there, 3) {
		t.Error("an equal object counts as another one")
	}
	for name, value := range map[string]string{"Etag": "01", "Content-Type": "text/html",
		"X-Amz-Meta-Color": "blue", "X-Amz-Meta-Size": "1", "Cache-Control": "no-store"} {
		h := there.Clone()
		if h.Set(name, value); matchesSource(&info, h, 3) {
			t.Errorf("%s %s makes no difference", name, value)
		}
	}
	if matchesSource(&info, there, 4) {
		t.Error("the size makes no difference")
	}
}

// TestKeySchedulingAndBackoff: changes are grouped by key. A key is deferred while it is in progress, and
// with growing backoff after failures. After many keys have failed in a row, keys are attempted one at a time.
func TestKeySchedulingAndBackoff(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	t.Cleanup(s.Stop)
	env := s.NewEnv(rt.NodeID{1}, "a")
	c := &bucketReplicator{w: &Worker{Config: Config{Env: env}}, lock: env.NewLock(),
		busy: map[object.Key]bool{"b": true}, failed: map[object.Key]*keyFailure{}}
	page := []changefeed.Change{{Key: "a"}, {Key: "b"}, {Key: "c"}, {Key: "a"},
		{Kind: model.BackfillCursor, Key: "a", Size: 7}}
	turns := func() string {
		var all []string
		for _, it := range c.groupByKey(page) {
			all = append(all, fmt.Sprint(it.key, len(it.changes)))
		}
		return strings.Join(all, " ")
	}
	env.Go("test", func() {
		if got := turns(); got != "a2 c1 1" || c.backfilled != 7 {
			t.Errorf("first %s, %d listed", got, c.backfilled)
		}
		refused := errors.New("refused")
		for i := range 3 {
			c.recordResult(keyChanges{key: "a"}, refused)
			_ = env.Sleep(env.Background(), retryBackoff.Min<<i-time.Second)
			early := turns()
			_ = env.Sleep(env.Background(), time.Second)
			if late := turns(); early != "c1 1" || late != "a2 c1 1" {
				t.Errorf("after %d failures %s, then %s", i+1, early, late)
			}
		}
		for range keysPerBucketMax {
			c.recordResult(keyChanges{key: "c"}, refused)
		}
		if err := errors.Join(c.checkCircuitBreaker(), c.checkCircuitBreaker()); err != nil {
			t.Errorf("the retries of one key trip the circuit breaker: %v", err)
		}
		for i := range keysPerBucketMax {
			c.recordResult(keyChanges{key: object.Key(fmt.Sprint(i))}, refused)
		}
		if first, second := c.checkCircuitBreaker(), c.checkCircuitBreaker(); !errors.Is(first, refused) ||
			second != nil {
			t.Errorf("%v, then %v", first, second)
		}
	})
	if err := s.Run(time.Hour); err != nil {
		t.Fatal(err)
	}
}
