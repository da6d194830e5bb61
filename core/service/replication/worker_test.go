package replication

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/core/store/object"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/model"
	"granary/sim/sched"
)

// TestMatchesSource: a destination object matches if its content and metadata equal the source's; other
// headers are ignored.
func TestMatchesSource(t *testing.T) {
	info := object.Info{
		Size: 3,
		ETag: "00",
		Headers: []object.Header{
			{Name: "Content-Type", Value: "text/plain"}, {Name: object.HeaderClass, Value: "GLACIER"},
			{Name: object.HeaderTagging, Value: "a=b"}, {Name: "x-amz-meta-color", Value: "red"}},
	}
	there := http.Header{
		"Etag":                       {`"00"`},
		"Content-Type":               {"text/plain"},
		"X-Amz-Meta-Color":           {"red"},
		s3client.HeaderSourceVersion: {"v1"},
		"Server":                     {"other"},
	}
	if !matchesSource(&info, there, 3) {
		t.Error("an equal object counts as another one")
	}
	for name, value := range map[string]string{
		"Etag":             "01",
		"Content-Type":     "text/html",
		"X-Amz-Meta-Color": "blue",
		"X-Amz-Meta-Size":  "1",
		"Cache-Control":    "no-store",
	} {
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
	c := &bucketReplicator{
		w:      &Worker{Config: Config{Env: env}},
		lock:   env.NewLock(),
		busy:   map[object.Key]bool{"b": true},
		failed: map[object.Key]*keyFailure{},
	}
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

// Once failedKeysMax keys have failed, only they are retried, and the status says so. One success ends that.
func TestFailedKeysAreBounded(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	t.Cleanup(s.Stop)
	env := s.NewEnv(rt.NodeID{1}, "a")
	c := &bucketReplicator{
		w:      &Worker{Config: Config{Env: env}},
		lock:   env.NewLock(),
		failed: map[object.Key]*keyFailure{},
	}
	page := []changefeed.Change{{Key: "new"}, {Key: "1"}}
	env.Go("test", func() {
		for i := range failedKeysMax {
			c.recordResult(keyChanges{key: object.Key(fmt.Sprint(i))}, object.ErrEncrypted)
		}
		_ = env.Sleep(env.Background(), retryBackoff.Min)
		if got := c.groupByKey(page); len(got) != 1 || got[0].key != "1" || c.localStatus().Error == "" {
			t.Errorf("at the limit, %v are attempted, and the status is %+v", got, c.localStatus())
		}
		c.recordResult(keyChanges{key: "0"}, nil)
		if got := c.groupByKey(page); len(got) != 2 || c.localStatus().Error != "" {
			t.Errorf("below the limit, %v are attempted, and the status is %+v", got, c.localStatus())
		}
	})
	if err := s.Run(time.Hour); err != nil {
		t.Fatal(err)
	}
}

// A full index of copies stops reading the feed, and continues at the same place once copies are acknowledged.
func TestCopyIndexIsBounded(t *testing.T) {
	const pageSize, pages = 1000, indexedCopiesMax/1000 + 1
	list := func(from []byte) (page []changefeed.Change, next []byte, _ error) {
		n := len(from) // the number of the page, which is also the size of its objects
		for i := range pageSize {
			page = append(page, changefeed.Change{Cause: model.CauseCopy, Size: int64(n), Position: fmt.Append(nil, i)})
		}
		if n+1 < pages {
			next = make([]byte, n+1)
		}
		return page, next, nil
	}
	s := sched.New(sched.Options{Seed: 1})
	t.Cleanup(s.Stop)
	env := s.NewEnv(rt.NodeID{1}, "a")
	env.Go("test", func() {
		index := newCopyIndex(env)
		for _, wantLast := range []int{0, pageSize} {
			err := index.update(0, list)
			if last := len(index.bySize[pages-1]); err != nil || index.count != indexedCopiesMax || last != wantLast {
				t.Errorf("%d copies, of which %d are from the last page, want %d: %v", index.count, last, wantLast, err)
			}
			first, _, _ := list(nil)
			index.forget(env.Background(), first)
		}
	})
	if err := s.Run(time.Hour); err != nil {
		t.Fatal(err)
	}
}
