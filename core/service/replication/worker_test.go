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
	dest := &destination{Bucket: s3client.Bucket{Traits: new(s3client.Traits)}}
	there := http.Header{
		"Etag":                       {`"00"`},
		"Content-Type":               {"text/plain"},
		"X-Amz-Meta-Color":           {"red"},
		s3client.HeaderSourceVersion: {"v1"},
		"Server":                     {"other"},
	}
	if !dest.matchesSource(&info, there, 3) {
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
		if h.Set(name, value); dest.matchesSource(&info, h, 3) {
			t.Errorf("%s %s makes no difference", name, value)
		}
	}
	if dest.matchesSource(&info, there, 4) {
		t.Error("the size makes no difference")
	}

	there.Set("Cache-Control", "private")
	dest.Traits.LearnDefaultHeaders(http.Header{}, there)
	if !dest.matchesSource(&info, there, 3) {
		t.Error("a header that the destination adds makes a difference")
	}
	if there.Set("Cache-Control", "no-store"); dest.matchesSource(&info, there, 3) {
		t.Error("another value of that header makes no difference")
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

// A long backlog stretches the wait for the next poll, but not at the expense of the work that has arisen
// since.
func TestLongBacklogDoesNotDelayRetries(t *testing.T) {
	refused := errors.New("refused")
	fail := func(br *bucketReplicator, times int) {
		for range times {
			br.recordResult(keyChanges{key: "new"}, refused)
		}
	}
	// retryOld spreads the retries of 100 keys over the longest backoff. The first one is due, and is attempted.
	retryOld := func(br *bucketReplicator, arePostponed bool, finish func(keyChanges, error)) {
		var page []changefeed.Change
		for i := range time.Duration(100) {
			name := fmt.Sprint(int(i))
			page = append(page, changefeed.Change{Key: object.Key(name), Position: []byte(name)})
			f := &keyFailure{tries: 20, retryAt: br.w.Env.Now() + i*retryBackoff.Max/100}
			if arePostponed {
				br.postponed[name] = f
			} else {
				br.failed[object.Key(name)] = f
			}
		}
		items := br.groupByKey(page)
		br.countPage(len(page), len(items) > 0)
		for _, it := range items {
			br.busy[it.key] = true
			br.countPage(1000, false)
			finish(it, refused)
		}
		br.releaseKeys(nil)
	}
	const spreadWait = 5*time.Minute + 6*time.Second // until the second of those retries is late
	old := keyChanges{key: "old", changes: []changefeed.Change{{Key: "old"}}}
	for name, c := range map[string]struct {
		prepare  func(*bucketReplicator)
		wantWait time.Duration
	}{
		"only old failures": {func(*bucketReplicator) {}, retryBackoff.Max},
		"first failure":     {func(br *bucketReplicator) { fail(br, 1) }, 15 * time.Second},
		"fourth failure":    {func(br *bucketReplicator) { fail(br, 4) }, 2 * time.Minute},
		"postponed change": {func(br *bucketReplicator) {
			br.postponeChange(changefeed.Change{}, errUnsettled)
		}, 15 * time.Second},
		"failure whose change has left the feed": {func(br *bucketReplicator) {
			fail(br, 1)
			_ = br.w.Env.Sleep(br.w.Env.Background(), time.Minute)
		}, retryBackoff.Max},
		"old failure that recurs": {func(br *bucketReplicator) {
			retryOld(br, false, br.recordResult)
		}, spreadWait},
		"old postponement that recurs": {func(br *bucketReplicator) {
			retryOld(br, true, br.postponeKey)
		}, spreadWait},
		// Both make room below the limit on failed keys.
		"failed key that is postponed": {func(br *bucketReplicator) { br.postponeKey(old, refused) }, pollInterval},
		"failed key that is overtaken": {func(br *bucketReplicator) {
			br.postponeOvertakenVersions(&old, nil)
		}, pollInterval},
		"change that was passed while its key was in progress": {func(br *bucketReplicator) {
			br.busy["new"] = true
			br.groupByKey([]changefeed.Change{{Key: "new"}})
			br.postponeKey(keyChanges{key: "new"}, nil)
		}, pollInterval},
		// Its acknowledgement may have resumed an overwrite that the scan had already passed.
		"key that has finished during the scan": {func(br *bucketReplicator) {
			br.busy["copy"] = true
			br.releaseKeys([]changefeed.Change{{Key: "copy"}})
		}, pollInterval},
	} {
		s := sched.New(sched.Options{Seed: 1})
		t.Cleanup(s.Stop)
		env := s.NewEnv(rt.NodeID{1}, "a")
		br := &bucketReplicator{
			w:           &Worker{Config: Config{Env: env}},
			lock:        env.NewLock(),
			wakeObjects: env.NewWaiter(),
			busy:        map[object.Key]bool{},
			failed:      map[object.Key]*keyFailure{"old": {tries: 20, retryAt: env.Now() + retryBackoff.Max}},
			postponed:   map[string]*keyFailure{},
			oldest:      time.Unix(1, 0),
		}
		var waited time.Duration
		env.Go("test", func() {
			c.prepare(br)
			began := env.Now()
			br.countPage(100_000, false)
			br.awaitChanges(env.Background(), began)
			waited = env.Now() - began
		})
		if err := s.Run(time.Hour); err != nil {
			t.Fatal(err)
		}
		if br.mustRescan {
			t.Errorf("%s: the next wait would be short too", name)
		}
		if waited.Round(time.Second) != c.wantWait {
			t.Errorf("%s: waited %v, want %v", name, waited, c.wantWait)
		}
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
