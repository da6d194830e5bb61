package integration

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/node"
	"granary/core/s3/auth"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/sim/world"
)

func contentMD5(doc string) string {
	sum := md5.Sum([]byte(doc))
	return base64.StdEncoding.EncodeToString(sum[:])
}

// count returns the number of logged requests that match a regular expression.
func (e *externalStore) count(pattern string) int {
	return len(regexp.MustCompile(pattern).FindAllString(strings.Join(e.log, "\n"), -1))
}

// replicateTo sets the destination of the bucket photos through the admin API.
func (e *externalStore) replicateTo(t *testing.T, host, name string, key identity.Key) (int, string) {
	t.Helper()
	return sendAdminRequest(t, e.w, 1, "PUT", "/v1/buckets/photos/replication", fmt.Sprintf(
		`{"endpoint":"http://%s","bucket":%q,"region":%q,"key":%q,"secret":%q,"deletions":true,"allow_http":true}`,
		host, name, world.Region, key.ID, key.Secret), nil)
}

// rewriteURLs makes the store change the URL of each request before it serves it.
func (e *externalStore) rewriteURLs(change func(*url.URL)) {
	e.rewrite = func(r *http.Request, _ []byte) {
		change(r.URL)
		r.RequestURI = r.URL.RequestURI()
		r.Header.Del("Authorization")
		signer := auth.Signer{
			Key:     auth.KeyID(e.key.ID),
			Secret:  auth.Secret(e.key.Secret),
			Region:  world.Region,
			Service: "s3",
		}
		_, _ = signer.Sign(&auth.Request{
			Method:        r.Method,
			Path:          r.URL.EscapedPath(),
			Query:         r.URL.RawQuery,
			Host:          r.Host,
			Header:        r.Header,
			ContentLength: r.ContentLength,
		}, e.w.Env.Wall(),
			auth.PayloadHash(auth.Unsigned, [32]byte{}))
	}
}

// ignoreParams makes the store ignore query parameters, as rclone does with the sub-resources that it lacks.
func (e *externalStore) ignoreParams(names ...string) {
	e.rewriteURLs(func(u *url.URL) {
		query := u.Query()
		for _, name := range names {
			query.Del(name)
		}
		u.RawQuery = query.Encode()
	})
}

// TestDestinationIsProbed checks that an unusable destination is refused with the reason, and that the status of
// every node warns when a destination fails later.
func TestDestinationIsProbed(t *testing.T) {
	w, c, e := newReplicatedBucket(t, 5, true, func(*testWorld) {})
	e.settle(t)
	w.Outside["www"] = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html/>") })
	refuse := ""
	e.fails = func(r *http.Request) (int, bool) { return map[bool]int{true: 403}[r.Method == refuse], false }
	const host = "s3.example.org"
	for _, bad := range []struct {
		host, name     string
		key            identity.Key
		refuse, reason string
	}{
		{host: "nowhere", name: "there", key: e.key, reason: "no server answers"},
		{host: "www", name: "there", key: e.key, reason: "not an S3 listing"},
		{host: host, name: "missing", key: e.key, reason: "NoSuchBucket"},
		{host: host, name: "there", key: identity.Key{ID: e.key.ID, Secret: "wrong"}, reason: "SignatureDoesNotMatch"},
		{host: host, name: "there", key: e.key, refuse: "POST", reason: "status 403"},
		{host: host, name: "photos", key: c.key, reason: "source bucket itself"},
	} {
		refuse = bad.refuse
		code, text := e.replicateTo(t, bad.host, bad.name, bad.key)
		if code != 400 || !strings.Contains(text, bad.reason) {
			t.Errorf("want %s, got %d %s", bad.reason, code, text)
		}
	}
	if code, text := e.replicateTo(t, host, "there", e.key); code != 200 {
		t.Fatal(code, text)
	}
	e.expectEqual(t)
	if hasWarning(t, w, 0, "replication") || e.count("POST .*probe.* 0 ") != e.count("DELETE .*probe") {
		t.Errorf("a healthy destination causes a warning, or test uploads remain:\n%s", strings.Join(e.log, "\n"))
	}
	refuse = "PUT"
	c.expect(200, "PUT", "/photos/late", content(1))
	w.mustRun(t, 5*time.Minute+10*time.Second)
	for at := range w.Machines {
		if !hasWarning(t, w, at, "replication of bucket photos is 5m") {
			t.Errorf("node %d does not warn of the lag", at)
		}
	}
	delete(w.Outside, host)
	w.Outside["other"] = e
	refuse = ""
	if code, text := e.replicateTo(t, "other", "there", e.key); code != 200 {
		t.Fatal(code, text)
	}
	delete(w.Outside, "other")
	if w.mustRun(t, 20*time.Second); !hasWarning(t, w, 0, "replication of bucket photos has stopped") {
		t.Error("no warning that the destination is unreachable")
	}
}

// TestReplicationToOpaqueETags checks that a destination whose ETags are not MD5s, as with KMS, receives each
// object once, and that an interrupted upload to it resumes.
func TestReplicationToOpaqueETags(t *testing.T) {
	_, c, e := newReplicatedBucket(t, 6, true, func(*testWorld) {})
	etag := regexp.MustCompile(`(^"|<ETag>|&quot;|&#34;|<ETag>")[0-9a-f]{32}`)
	scramble := func(text []byte) []byte { // its own inverse
		for _, at := range etag.FindAllIndex(text, -1) {
			slices.Reverse(text[at[1]-32 : at[1]])
		}
		return text
	}
	e.rewrite = func(_ *http.Request, body []byte) { scramble(body) }
	e.respond = func(rec *httptest.ResponseRecorder) {
		for name, values := range rec.Header() {
			if strings.EqualFold(name, "ETag") {
				values[0] = string(scramble([]byte(values[0])))
			} else if strings.HasPrefix(strings.ToLower(name), "x-amz-checksum") {
				delete(rec.Header(), name)
			}
		}
		rec.Header().Set("X-Amz-Server-Side-Encryption", "aws:kms")
		scramble(rec.Body.Bytes())
	}
	c.expect(204, "DELETE", "/photos/from-before", nil)
	e.fails = func(r *http.Request) (int, bool) { // the first attempt to complete the upload fails
		completes := r.Method == "POST" && r.URL.Query().Has("uploadId")
		return map[bool]int{true: 503}[completes && e.count("POST .*uploadId") == 0], false
	}
	c.putInParts("/photos/film", content(7))
	e.expectEqual(t)
	c.expect(200, "PUT", "/photos/a", content(3))
	e.expectEqual(t)
	if code, text := e.replicateTo(t, "s3.example.org", "there", e.key); code != 200 {
		t.Fatal(code, text)
	}
	// The first part reveals that parts need a Content-MD5, and is sent again.
	if e.expectEqual(t); e.count("PUT .*/film") != 2 || e.count("PUT .*/a ") != 1 {
		t.Errorf("objects were sent again:\n%s", strings.Join(e.log, "\n"))
	}
}

// TestMergedKeysAreReported checks that a key that the destination would store under another name stays pending and
// never touches the object of that name, and that a destination that keeps such keys apart receives them.
func TestMergedKeysAreReported(t *testing.T) {
	for _, merges := range []bool{true, false} {
		w, c, e := newReplicatedBucket(t, 7, true, func(*testWorld) {})
		if merges {
			e.rewriteURLs(func(u *url.URL) { u.Path, u.RawPath = path.Clean(u.Path), "" })
		}
		for _, key := range []string{"a", "b/c", "/a", "b//c"} {
			c.expect(200, "PUT", "/photos/"+key, []byte(key))
		}
		if merges {
			w.mustRun(t, time.Minute)
			if s := w.replicationBacklog(t); len(s.Pending) != 2 || !strings.Contains(s.Pending[0].Error, "slashes") ||
				!strings.Contains(s.Pending[1].Error, "slashes") {
				t.Errorf("%+v", s)
			}
			c.expect(204, "DELETE", "/photos//a", nil)
			c.expect(204, "DELETE", "/photos/b//c", nil)
		}
		e.expectEqual(t)
	}
}

// TestOmittedHeadersAreReported checks that the status names a header that the destination drops without an error,
// and that every node warns. A date that is dropped counts too, also if the object has no other headers.
func TestOmittedHeadersAreReported(t *testing.T) {
	w, c, e := newReplicatedBucket(t, 7, true, func(*testWorld) {})
	e.respond = func(rec *httptest.ResponseRecorder) { rec.Header().Del("Cache-Control") }
	c.do("PUT", "/photos/a", content(1), "Cache-Control", "no-store", "Content-Language", "fr")
	if e.settle(t); !slices.Equal(w.replicationBacklog(t).Unsupported, []string{"Cache-Control"}) {
		t.Errorf("%+v", w.replicationBacklog(t))
	}
	for at := range w.Machines {
		if !hasWarning(t, w, at, "photos is incomplete, because the destination drops Cache-Control") {
			t.Errorf("node %d does not warn", at)
		}
	}

	w, c, e = newSingleSource(t, false)
	e.respond = func(rec *httptest.ResponseRecorder) { delete(rec.Header(), "x-amz-meta-granary-modified") }
	c.expect(200, "PUT", "/photos/a", content(1))
	c.setDestination(e.target())
	if !hasWarning(t, w, 0, "the destination drops dates") {
		t.Errorf("no warning: %+v", w.replicationBacklog(t))
	}
}

// TestIgnoredTaggingLeavesCopiesIntact checks that a destination that takes a request for an object's tags for one
// for the object keeps its copies, whatever they contain, and that the status reports the tags.
func TestIgnoredTaggingLeavesCopiesIntact(t *testing.T) {
	for _, text := range []string{"<svg/>", "<Tagging><TagSet/></Tagging>"} {
		w, c, e := newReplicatedBucket(t, 7, true, func(*testWorld) {})
		e.ignoreParams("tagging")
		c.do("PUT", "/photos/a", []byte(text), "X-Amz-Tagging", "team=web")
		e.settle(t)
		if got, want := w.describeObjects(t, "there"), w.describeObjects(t, "photos"); !slices.Equal(got, want) {
			t.Errorf("%s: the destination has %q, want %q", text, got, want)
		}
		if s := w.replicationBacklog(t); !slices.Equal(s.Unsupported, []string{"tags"}) ||
			hasWarning(t, w, 0, "replication") {
			t.Errorf("%s: %+v", text, s)
		}
	}
}

// TestIgnoredLocksAreNotWritten checks that a change of a lock that the destination would ignore is not sent, stays
// in the backlog, and does not hold back newer versions.
func TestIgnoredLocksAreNotWritten(t *testing.T) {
	w, c, e := newReplicatedBucket(t, 10, true, withVersions(t, true))
	e.ignoreParams("retention", "legal-hold")
	c.expect(200, "PUT", "/photos/a", []byte("first"))
	e.settle(t)
	c.lock("/photos/a?retention", c.retention("GOVERNANCE"))
	c.lock("/photos/a?legal-hold", "<LegalHold><Status>ON</Status></LegalHold>")
	c.expect(200, "PUT", "/photos/a", []byte("second"))
	w.mustRun(t, time.Minute)

	if got, want := w.describeObjects(t, "there"), w.describeObjects(t, "photos"); !slices.Equal(got, want) {
		t.Errorf("the destination has %q, want %q", got, want)
	}
	if s := w.replicationBacklog(t); !slices.Equal(s.Unsupported, []string{"legal holds", "retention"}) ||
		len(s.Pending) != 1 || !strings.Contains(s.Pending[0].Error, "ignores the sub-resource") {
		t.Errorf("%+v", s)
	}
}

// TestUploadsToMinIOAreNotResumed checks that a destination that identifies itself as MinIO gets a new upload
// after an interruption.
func TestUploadsToMinIOAreNotResumed(t *testing.T) {
	_, c, e := newReplicatedBucket(t, 8, true, func(*testWorld) {})
	e.respond = func(rec *httptest.ResponseRecorder) { rec.Header().Set("Server", "MinIO") }
	e.fails = func(r *http.Request) (int, bool) {
		return map[bool]int{true: 503}[r.URL.Query().Has("partNumber") && e.count("partNumber") == 0], false
	}
	c.putInParts("/photos/film", content(7))
	if e.expectEqual(t); e.count(`POST .*\?uploads`) != 2 || e.count("GET .*uploadId") != 0 {
		t.Errorf("the upload was resumed:\n%s", strings.Join(e.log, "\n"))
	}
}

// TestSettingsAreRereadForEachPage enables versioning and writes two versions after the replicator has read the
// bucket's settings, but before it reads the changes. Both versions must be replicated.
func TestSettingsAreRereadForEachPage(t *testing.T) {
	w, c, e := newReplicatedBucket(t, 9, true, func(w *testWorld) {
		if err := w.SetVersioning("there", bucket.Versioned); err != nil {
			t.Fatal(err)
		}
	})
	c.expect(204, "DELETE", "/photos/from-before", nil)
	probing, written := false, false
	e.fails = func(r *http.Request) (int, bool) {
		for probing = true; !written; {
			_ = w.Env.Sleep(r.Context(), time.Second)
		}
		return 0, false
	}
	for !probing {
		w.mustRun(t, time.Second)
	}
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	c.expect(200, "PUT", "/photos/a", []byte("first"))
	c.expect(200, "PUT", "/photos/a", []byte("second"))
	written = true
	e.expectEqual(t)
}

// TestLockOfResumedUploadIsUpdated checks that a retention and a legal hold that are set while the upload of their
// version is interrupted still reach the destination, as does a later change of the mode alone.
func TestLockOfResumedUploadIsUpdated(t *testing.T) {
	w, c, e := newReplicatedBucket(t, 10, true, withVersions(t, true))
	locked := false
	e.fails = func(r *http.Request) (int, bool) {
		return map[bool]int{true: 503}[r.URL.Query().Has("partNumber") && !locked], false
	}
	c.putInParts("/photos/film", bytes.Repeat([]byte("x"), 7))
	for e.count("partNumber") == 0 {
		w.mustRun(t, time.Second)
	}
	c.lock("/photos/film?retention", c.retention("GOVERNANCE"))
	c.lock("/photos/film?legal-hold", "<LegalHold><Status>ON</Status></LegalHold>")
	locked = true
	if e.expectEqual(t); e.count(`POST .*\?uploads`) != 1 {
		t.Errorf("the upload was not resumed:\n%s", strings.Join(e.log, "\n"))
	}
	c.lock("/photos/film?retention", c.retention("COMPLIANCE"), "X-Amz-Bypass-Governance-Retention", "true")
	e.expectEqual(t)
}

// TestOutdatedWriteIsRepaired delays the write of an object until a newer state has been replicated and acknowledged,
// as if by a second node during a partition.
func TestOutdatedWriteIsRepaired(t *testing.T) {
	w, c, e := newReplicatedBucket(t, 11, true, func(*testWorld) {})
	e.settle(t)
	writing, overtaken := false, false
	e.fails = func(r *http.Request) (int, bool) {
		for writing = r.Method == "PUT"; writing && !overtaken; {
			_ = w.Env.Sleep(r.Context(), time.Second)
		}
		return 0, false
	}
	c.expect(200, "PUT", "/photos/a", []byte("old"))
	for !writing {
		w.mustRun(t, time.Second)
	}
	c.expect(200, "PUT", "/photos/a", []byte("new"))
	b := w.bucketOf(t, "photos")
	w.runAsClient(t, func(ctx context.Context) error {
		return w.RunOn(ctx, w.anyRunningMachine(), func(ctx context.Context, n *node.Node) error {
			page, _, err := n.Changes().ListChanges(ctx, b.ID, bucket.Replicator, nil)
			return errors.Join(err, n.Changes().AckChanges(ctx, b.ID, bucket.Replicator, page))
		})
	})
	overtaken = true
	e.expectEqual(t)
}
