package integration

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/node"
	"granary/core/rt"
	"granary/core/s3/ssec"
	"granary/core/s3/transfer"
	"granary/core/service/replication"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
	"granary/sim/world"
)

// externalStore shows the cluster to its own nodes as a store outside of it.
type externalStore struct {
	w *testWorld
	// fails returns the status of a request that is not served, and whether its answer is lost.
	fails func(*http.Request) (status int, lost bool)
	log   []string
	key   identity.Key // of the bucket there
	// rewrite and respond, if set, make the store behave like another: they change each request with its body, and
	// each response.
	rewrite func(r *http.Request, body []byte)
	respond func(*httptest.ResponseRecorder)
}

// ServeHTTP implements http.Handler. It runs in the task of the node that sends the request.
func (e *externalStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	status, lost := e.fails(r)
	e.log = append(e.log, fmt.Sprintf("%v %s %s %d %v", e.w.Sched.Now(), r.Method, r.URL, status, lost))
	if status != 0 {
		w.WriteHeader(status)
		return
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	if e.rewrite != nil {
		e.rewrite(r, body)
	}
	up := slices.IndexFunc(e.w.Machines, func(m *world.Machine) bool { return !m.Down() })
	env, handler, _ := e.w.ServeS3(up)
	done, rec := rt.NewFuture[struct{}](e.w.Env), httptest.NewRecorder()
	in := r.WithContext(env.Background())
	in.Body = io.NopCloser(bytes.NewReader(body))
	env.Go("http", func() {
		handler.ServeHTTP(rec, in)
		done.Set(struct{}{}, nil)
	})
	if _, err := done.Get(r.Context()); err != nil || lost {
		panic(http.ErrAbortHandler)
	}
	if e.respond != nil {
		e.respond(rec)
	}
	maps.Copy(w.Header(), rec.Header())
	w.WriteHeader(rec.Code)
	_, _ = rec.Body.WriteTo(w)
}

// newReplicatedBucket has the bucket photos copied to the bucket there.
func newReplicatedBucket(t *testing.T, seed uint64, deletions bool,
	setup func(*testWorld)) (*testWorld, *client, *externalStore) {
	t.Helper()
	w, c := newBucket(t, seed)
	key, err := w.MakeBucket("there")
	c.ok(err)
	setup(w)
	e := &externalStore{w: w, key: key, fails: func(*http.Request) (int, bool) { return 0, false }}
	w.Outside["s3.example.org"] = e
	c.expect(200, "PUT", "/photos/from-before", []byte("old"))
	c.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		return s.SetReplication(ctx, b, &bucket.ReplicationTarget{
			Endpoint:  "http://s3.example.org",
			Bucket:    "there",
			Region:    world.Region,
			Key:       string(key.ID),
			Secret:    key.Secret,
			Deletions: deletions,
		})
	}))
	return w, c, e
}

// versions lists the versions in a bucket.
func (w *testWorld) versions(t *testing.T, name string) (all []object.VersionEntry) {
	t.Helper()
	w.runAsClient(t, func(ctx context.Context) error {
		return w.RunOn(ctx, w.anyRunningMachine(), func(ctx context.Context, n *node.Node) error {
			b, err := n.Buckets().ByName(ctx, name)
			if err != nil {
				return err
			}
			for page := (object.VersionsPage{Truncated: true}); page.Truncated && err == nil; {
				page, err = n.Objects().Lister().ListVersions(ctx, b.ID,
					object.VersionsQuery{KeyMarker: page.NextKey, VersionMarker: page.NextVersion, Max: 1000})
				all = append(all, page.Versions...)
			}
			return err
		})
	})
	return all
}

// describeObjects returns the keys and ETags of the objects in a bucket.
func (w *testWorld) describeObjects(t *testing.T, name string) (all []string) {
	t.Helper()
	for _, v := range w.versions(t, name) {
		all = append(all, strings.TrimSpace(fmt.Sprint(v.Key, " ", v.ETag)))
	}
	return all
}

func (w *testWorld) anyRunningMachine() *world.Machine {
	return w.Machines[slices.IndexFunc(w.Machines, func(m *world.Machine) bool { return !m.Down() })]
}

// replicationBacklog asks what is not there yet.
func (w *testWorld) replicationBacklog(t *testing.T) (s replication.Status) {
	t.Helper()
	w.runAsClient(t, func(ctx context.Context) error {
		return w.RunOn(ctx, w.anyRunningMachine(), func(ctx context.Context, n *node.Node) error {
			b, err := n.Buckets().ByName(ctx, "photos")
			if err == nil {
				s, err = n.Replicator().Status(ctx, b.ID)
			}
			return err
		})
	})
	return s
}

// settle runs the world until all is there.
func (e *externalStore) settle(t *testing.T) {
	t.Helper()
	for range 60 {
		if e.w.mustRun(t, time.Minute); e.w.replicationBacklog(t).Backlog == 0 {
			return
		}
	}
	t.Errorf("not all is there after an hour: %+v\n%s", e.w.replicationBacklog(t), strings.Join(e.log, "\n"))
}

// TestBucketReplication checks that the destination receives a bucket's existing objects and every later
// change, including headers and tags. Deletions are replicated only if enabled.
func TestBucketReplication(t *testing.T) {
	for _, deletions := range []bool{true, false} {
		w, c, e := newReplicatedBucket(t, 1, deletions, func(*testWorld) {})
		w.mustRun(t, 30*time.Second)
		c.do("PUT", "/photos/a b+ü", []byte("new"), "X-Amz-Meta-Color", "red", "X-Amz-Tagging", "a=b",
			"Content-Type", "text/plain")
		c.expect(204, "DELETE", "/photos/from-before", nil)
		w.mustRun(t, 30*time.Second)
		c.expect(200, "PUT", "/photos/a%20b+%C3%BC?tagging", []byte("<Tagging><TagSet><Tag><Key>a</Key>"+
			"<Value>c</Value></Tag><Tag><Key>d</Key><Value></Value></Tag></TagSet></Tagging>"))
		e.settle(t)
		c.key = e.key
		a := c.expect(200, "GET", "/there/a%20b+%C3%BC", nil)
		if h := a.Result().Header; a.Body.String() != "new" || h.Get("Content-Type") != "text/plain" ||
			!strings.Contains(fmt.Sprint(h), "x-amz-meta-color:[red]") {
			t.Errorf("%q with %v", a.Body, h)
		}
		tags := c.expect(200, "GET", "/there/a%20b+%C3%BC?tagging", nil).Body.String()
		if !strings.Contains(tags, "<Key>a</Key><Value>c</Value></Tag><Tag><Key>d</Key>") {
			t.Errorf("tags %s", tags)
		}
		c.expect(map[bool]int{true: 404, false: 200}[deletions], "GET", "/there/from-before", nil)
	}
}

// oneByteBody is the content "x".
type oneByteBody struct{ io.Reader }

// Sums implements object.Body.
func (oneByteBody) Sums() (object.BodyDigests, error) {
	return object.BodyDigests{ETag: "9dd4e461268c8034f5c8564e155c67a6"}, nil
}

// SSEC implements object.Body.
func (oneByteBody) SSEC() *ssec.Key { return nil }

// TestReplicationSkipsRejectedObject checks that a large bucket is replicated although the destination
// rejects one object. The status reports that object and the reason, and the object is replicated once the
// destination accepts it.
func TestReplicationSkipsRejectedObject(t *testing.T) {
	const many = 1100 // two pages
	w, _, e := newReplicatedBucket(t, 2, false, func(w *testWorld) {
		b := w.bucketOf(t, "photos")
		w.runAsClient(t, func(ctx context.Context) error {
			return w.RunOn(ctx, w.anyRunningMachine(), func(ctx context.Context, n *node.Node) error {
				return rt.Each(ctx, n.Env(), "put", 50, many, func(ctx context.Context, i int) error {
					_, err := n.Objects().Put(ctx, &b, object.Key(fmt.Sprintf("%04d", i)), nil, 1,
						oneByteBody{strings.NewReader("x")}, object.WriteOptions{})
					return err
				})
			})
		})
	})
	refused := true
	e.fails = func(r *http.Request) (int, bool) {
		if refused && r.Method == "PUT" && strings.HasSuffix(r.URL.Path, "/0007") {
			return 403, false
		}
		return 0, false
	}
	w.mustRun(t, 3*time.Minute)
	s := w.replicationBacklog(t)
	if s.Backlog != 1 || s.Failed != 1 || len(s.Pending) != 1 || s.Pending[0].Key != "0007" || s.Backfilling ||
		!strings.Contains(s.Pending[0].Error, "403") {
		t.Errorf("%+v", s)
	}
	refused = false
	e.settle(t)
	const firstWave = transfer.Workers + transfer.WindowTransfersMax // these copies are read back
	if n := len(e.log); n > 2*many+firstWave+34 {
		t.Errorf("%d requests for %d objects", n, many)
	}
}

// TestReplicationPreservesParts checks that a multipart object is replicated with the same part boundaries,
// so that the ETags match, and that replication resumes at the next part after a crash.
func TestReplicationPreservesParts(t *testing.T) {
	w, c, e := newReplicatedBucket(t, 3, false, func(*testWorld) {})
	crashed := false
	e.fails = func(r *http.Request) (int, bool) {
		if crashed || r.URL.Query().Get("partNumber") != "3" {
			return 0, false
		}
		crashed = true
		for _, m := range w.Machines {
			w.Kill(m)
		}
		return 503, false
	}
	id := textBetween(c.expect(200, "POST", "/photos/film?uploads", nil).Body.String(), "<UploadId>", "<")
	var list strings.Builder
	for n, size := range []int{5 << 20, 6 << 20, 7} {
		target := fmt.Sprintf("/photos/film?partNumber=%d&uploadId=%s", n+1, id)
		part := c.expect(200, "PUT", target, content(size))
		fmt.Fprintf(&list, "<Part><PartNumber>%d</PartNumber><ETag>%s</ETag></Part>", n+1, part.Header().Get("ETag"))
	}
	c.expect(200, "POST", "/photos/film?uploadId="+id, []byte("<CompleteMultipartUpload>"+list.String()+
		"</CompleteMultipartUpload>"))
	for !crashed {
		w.mustRun(t, time.Second)
	}
	w.mustRun(t, time.Second)
	for _, m := range w.Machines {
		w.BootIfDown(m)
	}
	w.mustRun(t, 20*time.Second)
	e.settle(t)
	if got, want := w.describeObjects(t, "there"), w.describeObjects(t, "photos"); !slices.Equal(got, want) {
		t.Errorf("there are %q, want %q", got, want)
	}
	sent := 0
	for _, line := range e.log {
		if strings.Contains(line, "partNumber") {
			sent++
		}
	}
	if sent != 4 {
		t.Errorf("%d parts were sent, want 4: the last one twice\n%s", sent, strings.Join(e.log, "\n"))
	}
}

// TestReplicationUpdatesTagsOfResumedUpload checks that tags that change while a multipart upload to the
// destination is interrupted still reach the destination.
func TestReplicationUpdatesTagsOfResumedUpload(t *testing.T) {
	for _, versioned := range []bool{false, true} {
		w, c, e := newReplicatedBucket(t, 3, false, func(w *testWorld) {
			for _, name := range []string{"photos", "there"} {
				if versioned {
					if err := w.SetVersioning(name, bucket.Versioned); err != nil {
						t.Fatal(err)
					}
				}
			}
			w.mustRun(t, 5*time.Second)
		})
		interrupted, tagged := false, false
		e.fails = func(r *http.Request) (int, bool) {
			if tagged || !r.URL.Query().Has("partNumber") {
				return 0, false
			}
			interrupted = true
			return 503, false
		}
		id := textBetween(c.expect(200, "POST", "/photos/film?uploads", nil).Body.String(), "<UploadId>", "<")
		etag := c.expect(200, "PUT", "/photos/film?partNumber=1&uploadId="+id, content(7)).Header().Get("ETag")
		c.expect(200, "POST", "/photos/film?uploadId="+id, []byte("<CompleteMultipartUpload><Part><PartNumber>1"+
			"</PartNumber><ETag>"+etag+"</ETag></Part></CompleteMultipartUpload>"))
		for !interrupted {
			w.mustRun(t, time.Second)
		}
		c.lock("/photos/film?tagging", "<Tagging><TagSet><Tag><Key>v</Key><Value>new</Value></Tag></TagSet></Tagging>")
		tagged = true
		e.settle(t)
		if got, want := w.describeObjects(t, "there"), w.describeObjects(t, "photos"); !slices.Equal(got, want) {
			t.Errorf("versioned=%v: the destination has %q, want %q", versioned, got, want)
		}
		c.key = e.key
		if doc := c.expect(200, "GET", "/there/film?tagging", nil).Body.String(); !strings.Contains(doc, ">new<") {
			t.Errorf("versioned=%v: the destination lacks the new tag: %s", versioned, doc)
		}
	}
}

// textBetween returns what is between two texts.
func textBetween(s, before, after string) string {
	_, s, _ = strings.Cut(s, before)
	s, _, _ = strings.Cut(s, after)
	return s
}

// TestReplicationPreservesObjectLock checks that a replicated object follows the source's lock settings,
// including later changes, but that its retention is never shortened. It therefore outlives a deleted source,
// and the status reports why.
func TestReplicationPreservesObjectLock(t *testing.T) {
	w, c, e := newReplicatedBucket(t, 4, true, func(w *testWorld) {
		for _, name := range []string{"photos", "there"} {
			if err := w.SetVersioning(name, bucket.Versioned); err != nil {
				t.Fatal(err)
			}
			if err := w.EnableObjectLock(name); err != nil {
				t.Fatal(err)
			}
		}
		w.mustRun(t, 5*time.Second)
	})
	until := w.Env.Wall().Add(1000 * time.Hour).Format("2006-01-02T15:04:05.000Z")
	a := c.do("PUT", "/photos/a", []byte("x"), "X-Amz-Object-Lock-Mode", "GOVERNANCE",
		"X-Amz-Object-Lock-Retain-Until-Date", until)
	if a.Code != 200 {
		t.Fatal(a.Code, a.Body)
	}
	expect := func(hold string) {
		t.Helper()
		e.settle(t)
		here := *c
		here.key = e.key
		h := here.expect(200, "HEAD", "/there/a", nil).Result().Header
		if h.Get("X-Amz-Object-Lock-Mode") != "GOVERNANCE" || h.Get("X-Amz-Object-Lock-Legal-Hold") != hold ||
			h.Get("X-Amz-Object-Lock-Retain-Until-Date") != until {
			t.Errorf("locked by %v", h)
		}
	}
	expect("")
	c.lock("/photos/a?legal-hold", "<LegalHold><Status>ON</Status></LegalHold>")
	expect("ON")
	c.lock("/photos/a?legal-hold", "<LegalHold><Status>OFF</Status></LegalHold>")
	expect("OFF")
	c.lock("/photos/a?retention", "<Retention></Retention>", "X-Amz-Bypass-Governance-Retention", "true")
	c.expect(204, "DELETE", "/photos/a?versionId="+a.Header().Get("X-Amz-Version-Id"), nil)
	w.mustRun(t, 2*time.Minute)
	if s := w.replicationBacklog(t); len(s.Pending) != 1 || !strings.Contains(s.Pending[0].Error, "AccessDenied") {
		t.Errorf("%+v", s)
	}
}

// lock sends a document about the lock of a version.
func (c *client) lock(target, doc string, header ...string) {
	c.t.Helper()
	sum := md5.Sum([]byte(doc))
	header = append(header, "Content-Md5", base64.StdEncoding.EncodeToString(sum[:]))
	if a := c.do("PUT", target, []byte(doc), header...); a.Code != 200 {
		c.t.Fatal(a.Code, a.Body)
	}
}
