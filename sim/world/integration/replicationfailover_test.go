package integration

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/unicode/norm"

	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/sim/sched"
	"granary/sim/testtier"
)

// setReachable ends or begins an outage of the link from the source to the store. Its own clients are not affected.
func (e *externalStore) setReachable(isReachable bool) {
	e.fails = func(*http.Request) (int, bool) { return map[bool]int{false: 503}[isReachable], false }
}

// currentContent returns the content of an object, or "" if there is none.
func (c *client) currentContent(path string) string {
	if a := c.do("GET", path, nil); a.Code == http.StatusOK {
		return a.Body.String()
	}
	return ""
}

// failoverHistory lets an application write to a bucket, then to its replica while the source is cut off with a
// backlog, and then to both.
type failoverHistory struct {
	source, replica      *client
	r                    *rand.Rand
	versioned, deletions bool
	// want is the content that the replica must end with, by key. A key is absent if that is not determined.
	want map[string]string
	log  []string
}

// step makes one random change on one side. With mayInherit, a write at the replica may keep the object's metadata.
func (h *failoverHistory) step(c *client, mayInherit bool) {
	key := fmt.Sprint(h.r.IntN(4))
	path := map[bool]string{true: "/photos/", false: "/there/"}[c == h.source] + key
	content := strings.Repeat("x", len(h.log)+1)
	switch {
	case h.r.IntN(4) > 0 || c.currentContent(path) == "":
		var metadata []string
		for name, values := range c.do("HEAD", path, nil).Header() { //det:ok the order of headers has no effect
			if mayInherit && strings.HasPrefix(strings.ToLower(name), "x-amz-meta-") {
				metadata = append(metadata, name, values[0])
			}
		}
		c.do("PUT", path, []byte(content), metadata...)
		h.want[key] = content
	case c == h.source && h.deletions:
		c.expect(204, "DELETE", path, nil)
		h.want[key] = ""
	default:
		c.expect(204, "DELETE", path, nil)
		delete(h.want, key)
	}
	h.log = append(h.log, fmt.Sprintf("%v %s is %q", c.w.Sched.Now(), path, c.currentContent(path)))
	c.w.mustRun(c.t, time.Duration(2+h.r.IntN(6))*time.Second)
}

// run returns the violations of one history.
func (h *failoverHistory) run(e *externalStore) (violations []string) {
	t, target := h.source.t, e.target()
	target.Deletions = h.deletions
	h.source.setDestination(target)
	for i := range 10 {
		e.setReachable(i < 4)
		h.step(h.source, false)
	}
	for range 5 {
		h.step(h.replica, h.r.IntN(2) == 0)
	}

	e.setReachable(true)
	e.w.mustRun(t, 11*time.Minute)
	for range 2 {
		h.step([]*client{h.source, h.replica}[h.r.IntN(2)], false)
		e.w.mustRun(t, 15*time.Second)
	}
	h.source.setDestination(target) // compares all keys
	e.w.mustRun(t, 11*time.Minute)  // until the postponed changes have been retried

	pending := e.w.replicationBacklog(t).Pending
	for _, key := range []string{"0", "1", "2", "3"} {
		source, got := h.source.currentContent("/photos/"+key), h.replica.currentContent("/there/"+key)
		if want, ok := h.want[key]; ok && got != want {
			violations = append(violations, fmt.Sprintf("%s is %q at the replica, want %q", key, got, want))
		}
		isNamed := strings.Contains(fmt.Sprint(pending), "{"+key+" ")
		if !h.versioned && source != "" && (got == "" || isNamed != (got != source)) {
			violations = append(violations, fmt.Sprintf("%s is %q and %q; pending: %v", key, source, got, pending))
		}
	}
	return violations
}

// In histories with a failover, the replica ends with the last write of each key, whichever side has received it.
func TestFailoverKeepsNewerWrites(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("replication: a newer object at the destination is replaced") {
		detected := false
		for seed := range uint64(testtier.Repetitions(4, 24)) {
			h := &failoverHistory{versioned: seed&1 > 0, deletions: seed&2 > 0, want: map[string]string{}}
			w, c, e := newSingleSource(t, h.versioned, mutant)
			h.source, h.replica = c, &client{t: t, w: w, key: e.key}
			h.r = rand.New(rand.NewPCG(seed, 0))
			if seed&4 > 0 {
				h.replica.allowDates()
			}
			violations := h.run(e)
			if detected = detected || len(violations) > 0; mutant == "" && len(violations) > 0 {
				t.Errorf("seed %d: %q\n%s", seed, violations, strings.Join(h.log, "\n"))
			}
		}
		if mutant != "" && !detected {
			t.Errorf("the mutant %q was not detected", mutant)
		}
	}
}

// A write at the replica is kept although it has the metadata and the size of a copy, and closely follows the source's.
func TestWriteWithMetadataOfCopyIsKept(t *testing.T) {
	for variant := range 4 {
		w, c, e := newSingleSource(t, variant&1 > 0)
		replica := &client{t: t, w: w, key: e.key}
		if variant&2 > 0 {
			replica.allowDates()
		}
		for _, key := range []string{"a", "b", "c"} {
			c.putVersion(key, "old "+key)
		}
		c.setDestination(e.target())
		e.setReachable(false)
		for _, key := range []string{"a", "b", "c"} {
			c.putVersion(key, "source")
		}
		w.mustRun(t, 5*time.Second)

		var metadata []string
		for name, values := range replica.do("HEAD", "/there/a", nil).Header() { //det:ok the order has no effect
			if strings.HasPrefix(strings.ToLower(name), "x-amz-meta-") {
				metadata = append(metadata, name, values[0])
			}
		}
		replica.do("PUT", "/there/a", []byte("new a"), metadata...)
		replica.do("PUT", "/there/b", nil, "X-Amz-Copy-Source", "there/c")
		e.setReachable(true)
		w.mustRun(t, 11*time.Minute)
		for key, want := range map[string]string{"a": "new a", "b": "old c", "c": "source"} { //det:ok only reads
			if got := replica.currentContent("/there/" + key); got != want {
				t.Errorf("variant %d: %s is %q at the replica, want %q", variant, key, got, want)
			}
		}
	}
}

// Tags that were set at the replica are kept and reported, even if the source changes its own.
func TestTagsAtReplicaAreKept(t *testing.T) {
	for _, versioned := range []bool{false, true} {
		w, c, e := newSingleSource(t, versioned)
		replica := &client{t: t, w: w, key: e.key}
		tagging := func(value string) []byte {
			return []byte("<Tagging><TagSet><Tag><Key>k</Key><Value>" + value + "</Value></Tag></TagSet></Tagging>")
		}
		expectTag := func(want string) {
			t.Helper()
			e.settle(t)
			if got := replica.currentContent("/there/a?tagging"); !strings.Contains(got, want) {
				t.Errorf("versioned=%v: the replica has %s, want %s", versioned, got, want)
			}
		}
		c.do("PUT", "/photos/a", []byte("x"), "X-Amz-Tagging", "k=first")
		c.setDestination(e.target())
		e.setReachable(false)
		c.expect(200, "PUT", "/photos/a?tagging", tagging("skipped"))
		c.expect(200, "PUT", "/photos/a?tagging", tagging("followed"))
		e.setReachable(true)
		expectTag("followed")

		replica.expect(200, "PUT", "/there/a?tagging", tagging("second"))
		c.setDestination(e.target())
		expectTag("second")
		if s := w.replicationBacklog(t); !strings.Contains(fmt.Sprint(s.Unsupported), "other tags") {
			t.Errorf("versioned=%v: the difference is not reported: %+v", versioned, s)
		}
		c.expect(200, "PUT", "/photos/a?tagging", tagging("third"))
		expectTag("second")
		replica.expect(204, "DELETE", "/there/a?tagging", nil)
		c.setDestination(e.target())
		expectTag("third")
	}
}

// Headers that an application has changed at the replica are kept and reported, until the source writes the key again.
func TestHeadersAtReplicaAreKept(t *testing.T) {
	w, c, e := newSingleSource(t, false)
	replica := &client{t: t, w: w, key: e.key}
	expectType := func(want string) {
		t.Helper()
		c.setDestination(e.target())
		if got := replica.do("HEAD", "/there/a", nil).Header().Get("Content-Type"); got != want {
			t.Errorf("the replica has the type %s, want %s", got, want)
		}
	}
	c.do("PUT", "/photos/a", []byte("x"), "Content-Type", "text/first")
	expectType("text/first")

	edit := []string{"X-Amz-Copy-Source", "there/a", "X-Amz-Metadata-Directive", "REPLACE", "Content-Type", "text/own"}
	for name, values := range replica.do("HEAD", "/there/a", nil).Header() { //det:ok the order has no effect
		if strings.HasPrefix(strings.ToLower(name), "x-amz-meta-") {
			edit = append(edit, name, values[0])
		}
	}
	replica.do("PUT", "/there/a", nil, edit...)
	expectType("text/own")
	if s := w.replicationBacklog(t); !strings.Contains(fmt.Sprint(s.Unsupported), "other headers") {
		t.Errorf("the difference is not reported: %+v", s)
	}
	c.do("PUT", "/photos/a", []byte("x"), "Content-Type", "text/later")
	expectType("text/later")
}

// The regular comparison does not return a deleted object to a bucket that is replicated in both directions.
func TestComparisonRevivesNothing(t *testing.T) {
	w, c, e := newSingleSource(t, false)
	forth, back := e.target(), e.target()
	back.Bucket, back.Key = "photos", string(c.key.ID)
	back.Secret = c.key.Secret
	forth.Deletions, back.Deletions = false, false
	c.putVersion("a", "text")
	c.setDestination(forth)
	c.ok(w.WithBucket("there", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		return s.SetReplication(ctx, b, back)
	}))
	w.mustRun(t, 30*time.Second)
	c.expect(204, "DELETE", "/photos/a", nil)
	w.mustRun(t, 10*time.Minute)
	if got := c.currentContent("/photos/a"); got != "" {
		t.Errorf("the deleted object has returned as %q", got)
	}
}

// A write that reaches the replica between the replicator's comparison and its own request is kept.
func TestConcurrentWriteAtReplicaIsKept(t *testing.T) {
	for _, method := range []string{"PUT", "DELETE"} {
		w, c, e := newSingleSource(t, false)
		replica := &client{t: t, w: w, key: e.key}
		c.putVersion("a", "old")
		c.setDestination(e.target())

		hasCompared, hasWritten := false, false
		e.fails = func(r *http.Request) (int, bool) {
			for r.Method == method && !hasWritten {
				hasCompared = true
				_ = w.Machines[0].Node.Env().Sleep(r.Context(), time.Second)
			}
			return 0, false
		}
		c.do(method, "/photos/a", map[string][]byte{"PUT": []byte("source")}[method])
		for !hasCompared {
			w.mustRun(t, time.Second)
		}
		w.mustRun(t, 2*time.Second)
		replica.expect(200, "PUT", "/there/a", []byte("replica"))
		hasWritten = true
		w.mustRun(t, time.Minute)
		if got := replica.currentContent("/there/a"); got != "replica" {
			t.Errorf("after a %s, the replica has %q", method, got)
		}
	}
}

// The expiry of an outdated object at the source removes its copy, but not an object that has replaced the copy.
func TestExpiryKeepsWriteAtReplica(t *testing.T) {
	for _, versioned := range []bool{false, true} {
		w, c, e := newSingleSource(t, versioned)
		replica := &client{t: t, w: w, key: e.key}
		c.putVersion("copied", "old")
		c.putVersion("replaced", "old")
		c.setDestination(e.target())
		replica.expect(200, "PUT", "/there/replaced", []byte("new"))
		w.mustRun(t, 5*time.Second)

		c.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
			midnight := w.Env.Wall().Truncate(24 * time.Hour)
			return s.SetLifecycle(ctx, b, lifecycle.Rules{{ID: "all", Date: midnight.Unix()}})
		}))
		w.mustRun(t, 10*time.Second)
		c.runLifecycle()
		w.mustRun(t, time.Minute)
		got := []string{replica.currentContent("/there/copied"), replica.currentContent("/there/replaced")}
		if !slices.Equal(got, []string{"", "new"}) {
			t.Errorf("versioned=%v: the replica has %q", versioned, got)
		}
	}
}

// The regular comparison refills what the replica has lost, and sends no request about other objects.
func TestComparisonRefillsReplica(t *testing.T) {
	w, c, e := newSingleSource(t, false)
	replica := &client{t: t, w: w, key: e.key}
	for _, key := range []string{"a", "b", "c", "d"} {
		c.putVersion(key, "text")
	}
	c.setDestination(e.target())
	replica.expect(204, "DELETE", "/there/b", nil)
	replica.expect(204, "DELETE", "/there/d", nil)
	replica.expect(200, "PUT", "/there/aa", []byte("own"))

	e.log = nil
	w.mustRun(t, 6*time.Minute)
	if n := len(w.describeObjects(t, "there")); n != 5 || e.count(`/there/[ac]`) > 0 {
		t.Errorf("the replica has %d objects:\n%s", n, strings.Join(e.log, "\n"))
	}
	const warning = "the destination drops objects"
	if !hasWarning(t, w, 0, warning) {
		t.Error("the status does not report the loss")
	}
	w.mustRun(t, 2*time.Minute)
	w.Crash(w.Machines[0])
	w.mustRun(t, time.Second)
	w.Boot(w.Machines[0])
	w.mustRun(t, 2*time.Minute)
	if !hasWarning(t, w, 0, warning) {
		t.Error("a restart forgets the loss")
	}
	c.setDestination(e.target())
	if hasWarning(t, w, 0, warning) {
		t.Error("the warning outlasts a complete comparison")
	}
}

// The comparison is repeated after 30 days, and no earlier.
func TestComparisonIsRepeatedMonthly(t *testing.T) {
	w, c, e := newSingleSource(t, false)
	c.putVersion("a", "text")
	c.setDestination(e.target())
	w.mustRun(t, 6*time.Minute)

	replica := &client{t: t, w: w, key: e.key}
	replica.expect(204, "DELETE", "/there/a", nil)
	for want, days := range []time.Duration{29, 1} {
		c.ok(w.SkipTime(days * 24 * time.Hour))
		w.mustRun(t, time.Minute)
		if got := w.describeObjects(t, "there"); len(got) != want {
			t.Errorf("after %d more days, the replica has %q", days, got)
		}
	}
}

// A version whose metadata has no room for its ID is matched by position, which is no evidence for deleting it.
func TestVersionWithoutRecordIsKept(t *testing.T) {
	w, c, e := newSingleSource(t, true)
	full := c.do("PUT", "/photos/a", []byte("only copy"), "X-Amz-Meta-N", fullMetadata)
	other := c.putVersion("a", "other")
	c.setDestination(e.target())
	want := w.describeObjects(t, "there")[1:]

	c.setDestination(nil) // so that the version vanishes without a change, as if it were lost
	c.expect(204, "DELETE", "/photos/a?versionId="+full.Header().Get("X-Amz-Version-Id"), nil)
	c.putVersion("a", "newest")
	c.setDestination(e.target())
	c.expect(204, "DELETE", other, nil)
	c.setDestination(e.target())
	if got := w.describeObjects(t, "there")[1:]; !slices.Equal(got, want) {
		t.Errorf("the older versions at the replica are %q, want %q", got, want)
	}
}

// A destination that takes the Unicode forms of a key for one keeps an object that is renamed from one to the other.
func TestRenameBetweenUnicodeForms(t *testing.T) {
	for _, merges := range []bool{false, true} {
		w, c, e := newSingleSource(t, false)
		if merges {
			e.rewriteURLs(func(u *url.URL) { u.Path, u.RawPath = norm.NFC.String(u.Path), "" })
		}
		c.putVersion("e%CC%81", "summer")
		c.setDestination(e.target())
		c.copyObject("e%CC%81", "%C3%A9")
		w.mustRun(t, 10*time.Second)
		if s := w.replicationBacklog(t); (s.Failed == 1) != merges {
			t.Errorf("merges=%v: with both forms at the source: %+v", merges, s)
		}
		c.expect(204, "DELETE", "/photos/e%CC%81", nil)
		e.expectSameVersions(t)
	}
}

// An answer that is not a tag set concerns only its object. Ceph gives one for the tags of a multipart upload.
func TestOddAnswerDoesNotEndTags(t *testing.T) {
	w, c, e := newSingleSource(t, false)
	c.do("PUT", "/photos/odd", []byte("x"), "X-Amz-Tagging", "keep=yes")
	e.fails = func(r *http.Request) (int, bool) {
		return map[bool]int{true: 200}[r.URL.Path == "/there/odd" && r.URL.Query().Has("tagging")], false
	}
	c.setDestination(e.target())
	c.do("PUT", "/photos/later", []byte("x"), "X-Amz-Tagging", "keep=yes")
	e.settle(t)
	replica := &client{t: t, w: w, key: e.key}
	if tags := replica.currentContent("/there/later?tagging"); !strings.Contains(tags, "keep") {
		t.Errorf("the later object has the tags %s", tags)
	}
}
