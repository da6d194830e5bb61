package integration

import (
	"context"
	"fmt"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/sim/testtier"
)

const moveRoundTrip = 10 * time.Millisecond

// moveStep is a PUT request in the tests of moves.
type moveStep struct {
	target, body string
	header       []string
}

func moveOf(from, to string, header ...string) moveStep {
	return moveStep{to, "", append(header, "X-Amz-Copy-Source", from, "X-Amz-Metadata-Directive", "MOVE")}
}

func (c *client) expectStep(status int, s moveStep) {
	c.t.Helper()
	if a := c.do("PUT", s.target, []byte(s.body), s.header...); a.Code != status {
		c.t.Fatalf("PUT %s %q: status %d, want %d: %s", s.target, s.header, a.Code, status, a.Body)
	}
}

// describeObjects returns the content and the number of tags of each object, or "-" if it does not exist.
func (c *client) describeObjects(paths ...string) string {
	c.t.Helper()
	var states []string
	for _, path := range paths {
		switch a := c.do("GET", path, nil, "X-Granary-Consistency", "monotonic"); a.Code {
		case 200:
			states = append(states, a.Body.String()+a.Header().Get("X-Amz-Tagging-Count"))
		case 404:
			states = append(states, "-")
		default:
			c.t.Fatalf("GET %s: status %d: %s", path, a.Code, a.Body)
		}
	}
	return strings.Join(states, " ")
}

// raceSteps sends the steps concurrently, step n to node n after delay(n), and returns their statuses.
func (c *client) raceSteps(delay func(n int) time.Duration, steps ...moveStep) []int {
	c.t.Helper()
	statuses := make([]int, len(steps))
	send := func(ctx context.Context, n int) error {
		if err := c.w.Env.Sleep(ctx, delay(n)); err != nil {
			return err
		}
		path, query, _ := strings.Cut(steps[n].target, "?")
		got := &answer{ResponseRecorder: httptest.NewRecorder(), env: c.w.Sched}
		err := c.from(n).ask(ctx, got, "PUT", &url.URL{Path: path, RawQuery: query}, []byte(steps[n].body),
			steps[n].header)
		statuses[n] = got.Code
		return err
	}
	c.ok(c.w.Do(time.Minute, func(ctx context.Context) error {
		return rt.Each(ctx, c.w.Env, "client", len(steps), len(steps), send)
	}))
	return statuses
}

// raceMoves runs a move of "old" from a to b against one other request, and returns the forbidden outcomes.
func raceMoves(t *testing.T, versioning bucket.Versioning, mutants ...string) (wrong []string) {
	w, c := withBucket(t, zoneOptions(3, moveRoundTrip), mutants...)
	if versioning != bucket.Unversioned {
		c.ok(w.SetVersioning("photos", versioning))
	}
	c.expect(200, "PUT", "/family", nil)
	const tagging = "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>"
	races := []struct {
		name      string
		duplicate bool // b starts as a copy of a
		rival     func(a, b string) moveStep
		allowed   []string // states of a and b if the rival succeeds
	}{
		{
			name:    "upload-source",
			rival:   func(a, _ string) moveStep { return moveStep{a, "new", nil} },
			allowed: []string{"new old", "- new"},
		},
		{
			name:    "tag-source",
			rival:   func(a, _ string) moveStep { return moveStep{a + "?tagging", tagging, nil} },
			allowed: []string{"old1 old", "- old1"},
		},
		{
			name:    "create-target",
			rival:   func(_, b string) moveStep { return moveStep{b, "new", []string{"If-None-Match", "*"}} },
			allowed: []string{"old new"},
		},
		{
			name:      "upload-target",
			duplicate: true,
			rival:     func(_, b string) moveStep { return moveStep{b, "new", nil} },
			allowed:   []string{"old new", "- new"},
		},
		{name: "same", rival: func(a, b string) moveStep { return moveOf(a, b) }, allowed: []string{"- old"}},
		{
			name:      "opposite",
			duplicate: true,
			rival:     func(a, b string) moveStep { return moveOf(b, a) },
			allowed:   []string{"old -", "- old"},
		},
	}
	random, rounds := w.Sched.Rand("start times"), testtier.Repetitions(16, 200)
	randomDelay := func(int) time.Duration { return time.Duration(random.Int64N(int64(5 * moveRoundTrip))) }
	for round := range rounds {
		if round == rounds/2 {
			w.Kill(w.Machines[2])
		}
		for _, race := range races {
			a := fmt.Sprintf("/photos/%s-%d", race.name, round)
			b := a + "-moved"
			if round%2 == 1 {
				b = strings.Replace(a, "photos", "family", 1)
			}
			version := c.expect(200, "PUT", a, []byte("old")).Header().Get("X-Amz-Version-Id")
			if race.duplicate {
				c.expect(200, "PUT", b, []byte("old"))
			}
			status := c.raceSteps(randomDelay, moveOf(a, b), race.rival(a, b))
			state := c.describeObjects(a, b)
			if state == "- old" && version != "" && c.describeObjects(a+"?versionId="+version) == "old1" {
				continue // the tags belong to a version, and that version stays at the old key
			}
			if state == "- -" || (status[1] == 200 && !slices.Contains(race.allowed, state)) {
				wrong = append(wrong, fmt.Sprintf("%s: statuses %v leave %q", a, status, state))
			}
		}
	}
	return wrong
}

// A move loses neither its object nor a concurrent write, also while a replica is down.
func TestMoveRaces(t *testing.T) {
	for _, versioning := range []bucket.Versioning{bucket.Unversioned, bucket.Versioned} {
		for _, wrong := range raceMoves(t, versioning) {
			t.Errorf("versioning %v: %s", versioning, wrong)
		}
	}
}

// Whenever its node crashes, a move keeps the object, and another node can finish it.
func TestMoveIsRepeatableAfterCrash(t *testing.T) {
	w, c := withBucket(t, zoneOptions(4, moveRoundTrip))
	c.expect(200, "PUT", "/family", nil)
	body, seen := strings.Repeat("x", 20_000), map[string]bool{}
	for i := range 12 {
		a, b := fmt.Sprint("/photos/a", i), fmt.Sprint([]string{"/photos/b", "/family/b"}[i%2], i)
		describe := func() string { return strings.ReplaceAll(c.describeObjects(a, b), body, "x") }
		c.from(1).expect(200, "PUT", a, []byte(body))
		w.Env.Go("client", func() {
			lost := &answer{ResponseRecorder: httptest.NewRecorder(), env: w.Sched}
			_ = c.from(1).ask(w.Env.Background(), lost, "PUT", &url.URL{Path: b}, nil, moveOf(a, b).header)
		})
		w.mustRun(t, time.Duration(i+1)*moveRoundTrip*2/3)
		w.Crash(w.Machines[1])
		w.mustRun(t, time.Second)
		before := describe()
		seen[before] = true
		c.do("PUT", b, nil, moveOf(a, b).header...)
		w.Boot(w.Machines[1])
		w.mustRun(t, 10*time.Second)
		if after := describe(); after != "- x" {
			t.Errorf("crash %d left %.20q, and the repetition %.20q", i, before, after)
		}
	}
	if len(seen) != 3 {
		t.Errorf("the crashes left the states %v, want one before, between and after the two writes", seen)
	}
}

func TestMoveKeepsMetadataAndOtherObjects(t *testing.T) {
	w, c := newBucket(t, 5)
	const a, b = "/photos/a", "/photos/b"
	metadata := []string{"Content-Type", "text/x", "x-amz-meta-camera", "old", "X-Amz-Storage-Class", "STANDARD_IA"}
	c.expectStep(200, moveStep{a, "cat", append(metadata, "X-Amz-Tagging", "k=v")})
	etag := c.do("PUT", b, []byte("cat"), metadata...).Header().Get("ETag")
	c.expectStep(412, moveOf(a, b)) // only the tags differ
	c.expectStep(412, moveOf(a, b, "If-Match", "other"))
	c.expectStep(400, moveOf(a, a))
	c.expectStep(200, moveOf(a, b, "If-Match", etag))
	c.expectStep(404, moveOf(a, b))
	got := c.expect(200, "HEAD", b, nil).Header()
	for pair := range slices.Chunk(metadata, 2) {
		if !slices.Equal(got[pair[0]], pair[1:]) {
			t.Errorf("%s is %q, want %q", pair[0], got[pair[0]], pair[1])
		}
	}

	c.expect(204, "PUT", "/photos?policy", []byte(`{"Version": "2012-10-17", "Statement": [{"Effect": "Deny",
		"Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::photos/b"}]}`))
	c.expectStep(403, moveOf(b, a))
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	c.ok(w.EnableObjectLock("photos"))
	c.expectStep(200, moveStep{"/photos/held", "dog", []string{"X-Amz-Object-Lock-Legal-Hold", "ON",
		"Content-MD5", "BtgOsMULSaUJtJ8kJOjIBQ=="}})
	c.expectStep(403, moveOf("/photos/held", a))
	if got := c.describeObjects(a, b, "/photos/held"); got != "- cat1 dog" {
		t.Errorf("the refused moves leave %q", got)
	}
}

// Policies rely on If-None-Match to make objects write-once, so it also protects a target that equals the source.
func TestMoveNeverRewritesUnderIfNoneMatch(t *testing.T) {
	w, c := newBucket(t, 5)
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	const a, b = "/photos/a", "/photos/b"
	c.expect(200, "PUT", a, []byte("cat"))
	c.expectStep(200, moveOf(a, b, "If-None-Match", "*"))
	version := c.expect(200, "HEAD", b, nil).Header().Get("X-Amz-Version-Id")

	c.expect(200, "PUT", a, []byte("cat"))
	c.expectStep(412, moveOf(a, b, "If-None-Match", "*"))
	if got := c.expect(200, "HEAD", b, nil).Header().Get("X-Amz-Version-Id"); got != version {
		t.Errorf("the target has version %s, want %s", got, version)
	}
	c.expect(200, "HEAD", a, nil)
	c.expectStep(200, moveOf(a, b))
}

// A bucket at its quota allows moves. One above its quota allows only those that remove a duplicate.
func TestMoveInFullBucket(t *testing.T) {
	w, c := newBucket(t, 5)
	c.expect(200, "PUT", "/photos/a", content(6000))
	c.expect(200, "PUT", "/photos/b", content(6000))
	c.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		_, err := s.SetQuota(ctx, b, func(q *bucket.Quota) { *q = bucket.Quota{Bytes: 7000, Objects: 1} })
		return err
	}))
	w.mustRun(t, 5*time.Second)
	c.expectStep(403, moveOf("/photos/a", "/photos/c"))
	c.expectStep(200, moveOf("/photos/a", "/photos/b"))
	w.mustRun(t, 5*time.Second)
	c.expectStep(200, moveOf("/photos/b", "/photos/longer"))
	c.expectOnAllNodes("/photos/longer", content(6000))
}

// A move between buckets obeys the policy and the versioning of its source, and the quota of its target.
func TestMoveBetweenBuckets(t *testing.T) {
	w, c := newBucket(t, 5)
	c.expect(200, "PUT", "/family", nil)
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	c.ok(w.WithBucket("family", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		_, err := s.SetQuota(ctx, b, func(q *bucket.Quota) { q.Bytes = 30_000 })
		return err
	}))
	c.expectStep(200, moveStep{"/photos/kept", "cat", nil})
	c.expectStep(200, moveStep{"/photos/tagged", "dog", []string{"X-Amz-Tagging", "k=v"}})
	c.expect(204, "PUT", "/photos?policy", []byte(`{"Version": "2012-10-17", "Statement": [
		{"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::photos/kept"},
		{"Effect": "Deny", "Principal": "*", "Action": "s3:GetObjectTagging", "Resource": "arn:aws:s3:::photos/*"}]}`))
	c.expectStep(403, moveOf("/photos/kept", "/family/b"))
	c.expectStep(403, moveOf("/photos/tagged", "/family/b"))

	version := c.expect(200, "PUT", "/photos/a", content(20_000)).Header().Get("X-Amz-Version-Id")
	c.expectStep(200, moveOf("/photos/a", "/family/a"))
	c.expectOnAllNodes("/family/a", content(20_000))
	c.expect(404, "HEAD", "/photos/a", nil)
	c.expect(200, "HEAD", "/photos/a?versionId="+version, nil)

	// The target bucket has an object with the source's key, but the move would not free it.
	c.expect(200, "PUT", "/photos/a", content(20_000))
	c.expectStep(403, moveOf("/photos/a", "/family/b"))
	c.expect(404, "HEAD", "/family/b", nil)
	c.expectStep(200, moveOf("/photos/a", "/family/a"))
}

// While versioning is suspended, a write replaces the null version of its key, even if that is an old version.
func TestMoveKeepsOldNullVersions(t *testing.T) {
	w, c := newBucket(t, 5)
	for _, key := range []string{"overwritten", "deleted", "current"} {
		c.expect(200, "PUT", "/photos/"+key, []byte(key))
	}
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	c.expect(200, "PUT", "/photos/overwritten", []byte("new"))
	c.expect(204, "DELETE", "/photos/deleted", nil)
	c.ok(w.SetVersioning("photos", bucket.Suspended))

	c.expectStep(400, moveOf("/photos/overwritten", "/photos/free"))
	c.expectStep(400, moveOf("/photos/current", "/photos/deleted"))
	c.expectStep(200, moveOf("/photos/current", "/photos/free"))
	c.expectStep(200, moveOf("/photos/free", "/photos/current"))
	for _, key := range []string{"overwritten", "deleted", "current"} {
		c.expectOnAllNodes("/photos/"+key+"?versionId=null", []byte(key))
	}
}

// A null version that is overwritten during a move is not mistaken for an old one.
func TestMoveDuringOverwriteOfNullVersion(t *testing.T) {
	w, c := withBucket(t, replicaOptions(3))
	c.ok(w.SetVersioning("photos", bucket.Suspended))
	w.mustRun(t, 15*time.Second)
	for delay := time.Duration(0); delay < 3*replicaRoundTrip; delay += replicaRoundTrip / 2 {
		source := fmt.Sprint("/photos/", delay.Milliseconds())
		c.expect(200, "PUT", source, []byte("old"))
		statuses := c.raceSteps(func(n int) time.Duration { return time.Duration(n) * delay },
			moveOf(source, source+"-moved"), moveStep{source, "new", nil})
		if statuses[0] == 400 {
			t.Errorf("the move was refused because of a write %v later", delay)
		}
	}
}

// A tag that forbids deleting an object also stops a move that was authorized just before the tag was set.
func TestMoveObeysConcurrentProtectiveTag(t *testing.T) {
	_, c := withBucket(t, zoneOptions(3, moveRoundTrip))
	c.expect(204, "PUT", "/photos?policy", []byte(`{"Version": "2012-10-17", "Statement": [{"Effect": "Deny",
		"Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::photos/*",
		"Condition": {"StringEquals": {"s3:ExistingObjectTag/keep": "yes"}}}]}`))

	seen := map[string]bool{}
	for i := range 40 {
		a, b := fmt.Sprint("/photos/a", i), fmt.Sprint("/photos/b", i)
		c.expect(200, "PUT", a, []byte("old"))
		statuses := c.raceSteps(func(n int) time.Duration {
			return []time.Duration{3 * moveRoundTrip, time.Duration(i) * moveRoundTrip / 4}[n]
		}, moveOf(a, b), moveStep{a, "new", []string{"X-Amz-Tagging", "keep=yes"}})
		seen[c.describeObjects(b)] = true
		if got := c.describeObjects(a); got != "new1" {
			t.Errorf("round %d: statuses %v leave %q instead of the protected object", i, statuses, got)
		}
	}
	if !seen["-"] || !seen["old"] {
		t.Errorf("the targets are %v, want moves both before and after the tag", seen)
	}
}
