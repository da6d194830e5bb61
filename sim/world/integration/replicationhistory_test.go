package integration

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/core/node"
	s3client "granary/core/s3/client"
	"granary/core/s3/ssec"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// newSingleSource returns a single node with the buckets photos and there, whose replication has not been enabled.
func newSingleSource(t *testing.T, versioned bool, mutants ...string) (*testWorld, *client, *externalStore) {
	t.Helper()
	w, c := withReplicas(t, 1, mutants...)
	e := w.newExternalStore(t)
	if versioned {
		withVersions(t, false)(w)
	}
	return w, c, e
}

// newExternalStore creates the bucket there, and serves it at s3.example.org.
func (w *testWorld) newExternalStore(t *testing.T) *externalStore {
	t.Helper()
	key, err := w.MakeBucket("there")
	if err != nil {
		t.Fatal(err)
	}
	e := &externalStore{w: w, key: key, fails: func(*http.Request) (int, bool) { return 0, false }}
	w.Outside["s3.example.org"] = e
	return e
}

// setDestination replicates the bucket photos to a target, or disables its replication if that is nil. It does not test
// a K2V endpoint.
func (c *client) setDestination(to *bucket.ReplicationTarget) {
	c.t.Helper()
	b := c.w.bucketOf(c.t, "photos")
	c.w.runAsClient(c.t, func(ctx context.Context) error {
		return c.w.RunOn(ctx, c.w.Machines[0], func(ctx context.Context, n *node.Node) error {
			if to != nil && to.K2VEndpoint != "" {
				return n.Buckets().SetReplication(ctx, b, to)
			}
			return n.Replicator().SetDestination(ctx, b, to)
		})
	})
	c.w.mustRun(c.t, 30*time.Second)
}

func (e *externalStore) expectSameVersions(t *testing.T) {
	t.Helper()
	e.settle(t)
	if diff := cmp.Diff(e.w.describeObjects(t, "photos"), e.w.describeObjects(t, "there")); diff != "" {
		t.Fatalf("(-source +destination)\n%s", diff)
	}
}

// The destination keeps a renamed object under its old name for as long as it refuses the new one, also if the object
// is renamed again. Other deletions do not wait.
func TestRenameIsReplicatedBeforeItsDeletion(t *testing.T) {
	for _, versioned := range []bool{false, true} {
		w, c, e := newSingleSource(t, versioned)
		version := func(a *answer) string {
			if !versioned {
				return ""
			}
			return "?versionId=" + a.Header().Get("X-Amz-Version-Id")
		}
		first, other := c.do("PUT", "/photos/a", []byte("film")), c.do("PUT", "/photos/other", []byte("text"))
		c.setDestination(e.target())
		kept := w.describeObjects(t, "there")[:1]

		e.fails = func(r *http.Request) (int, bool) { return map[bool]int{true: 403}[r.Method == "PUT"], false }
		second := c.do("PUT", "/photos/b", nil, "X-Amz-Copy-Source", "photos/a")
		c.expect(204, "DELETE", "/photos/a"+version(first), nil)
		c.expect(204, "DELETE", "/photos/other"+version(other), nil)
		w.mustRun(t, 20*time.Second)
		c.do("PUT", "/photos/c", nil, "X-Amz-Copy-Source", "photos/b")
		c.expect(204, "DELETE", "/photos/b"+version(second), nil)
		w.mustRun(t, 3*time.Minute)

		if got := w.describeObjects(t, "there"); !slices.Equal(got, kept) {
			t.Errorf("versioned=%v: the destination has %q, want %q", versioned, got, kept)
		}
		if s := w.replicationBacklog(t); s.Failed != 1 || !strings.Contains(s.Pending[0].Error, "the deletion waits") {
			t.Errorf("versioned=%v: %+v", versioned, s)
		}
		e.fails = func(*http.Request) (int, bool) { return 0, false }
		e.expectSameVersions(t)
	}
}

// A destination with locked versions refuses their deletion for weeks. However many there are, new objects must arrive.
func TestRefusedKeysDoNotDelayOthers(t *testing.T) {
	for _, n := range []int{10, 50} {
		w, c, e := newSingleSource(t, true)
		var versions []string
		for i := range n {
			versions = append(versions, c.putVersion(fmt.Sprint(i), "old"))
		}
		c.setDestination(e.target())
		e.settle(t)

		e.fails = func(r *http.Request) (int, bool) { return map[bool]int{true: 403}[r.Method == "DELETE"], false }
		for _, version := range versions {
			c.expect(204, "DELETE", version, nil)
		}
		c.putVersion("new", "x")
		w.mustRun(t, 20*time.Second)
		if s := w.replicationBacklog(t); e.count(`PUT \S*/there/new `) != 1 || s.Failed != n || s.Error != "" {
			t.Errorf("%d refused keys: %d have failed, the backlog is %d, error %q", n, s.Failed, s.Backlog, s.Error)
		}
	}
}

// encryptedBody is the content "x" with an SSE-C key.
type encryptedBody struct {
	oneByteBody
	key *ssec.Key
}

// SSEC implements object.Body.
func (b encryptedBody) SSEC() *ssec.Key { return b.key }

// An old version that cannot be read does not delay newer ones. The status names it, also after a restart, until it is
// deleted.
func TestUnreadableVersionIsSkippedAndNamed(t *testing.T) {
	for cause, write := range map[string]func(c *client){
		"SSE-C": func(c *client) {
			b, key := c.w.bucketOf(c.t, "photos"), ssec.NewKey([ssec.KeySize]byte{1})
			c.w.runAsClient(c.t, func(ctx context.Context) error {
				return c.w.RunOn(ctx, c.w.Machines[0], func(ctx context.Context, n *node.Node) error {
					body := encryptedBody{oneByteBody{strings.NewReader("x")}, key}
					_, err := n.Objects().Put(ctx, &b, "a", nil, 1, body, object.WriteOptions{})
					return err
				})
			})
		},
		"lost": func(c *client) {
			last := c.store("a", block.SizeMax+1000) // so that the upload has begun when the read fails
			for _, d := range c.w.Machines[0].Disks() {
				d.FlipBit(last, 1)
			}
		},
	} {
		t.Run(cause, func(t *testing.T) {
			w, c, e := newSingleSource(t, true)
			c.putVersion("a", "first")
			write(c)
			unreadable := w.versions(t, "photos")[0].Version
			c.expect(204, "DELETE", "/photos/a", nil)
			c.setDestination(e.target())
			w.mustRun(t, 5*time.Minute)

			for _, body := range []string{"second", "third"} {
				c.putVersion("a", body)
				w.mustRun(t, 15*time.Second)
				want := w.describeObjects(t, "photos")
				want = slices.Delete(want, len(want)-2, len(want)-1)
				if got := w.describeObjects(t, "there"); !slices.Equal(got, want) {
					t.Fatalf("the destination has %q, want %q: %+v", got, want, w.replicationBacklog(t))
				}

				w.Crash(w.Machines[0])
				w.BootIfDown(w.Machines[0])
				w.mustRun(t, 2*time.Minute)
				s := w.replicationBacklog(t)
				if s.Backlog != 1 || !strings.Contains(s.Pending[0].Error, unreadable) ||
					!strings.Contains(s.Pending[0].Error, cause) {
					t.Fatalf("version %s is not named: %+v", unreadable, s)
				}
			}
			if e.count(`DELETE \S*/there/a `) != 1 {
				t.Errorf("the delete marker was not sent once:\n%s", strings.Join(e.log, "\n"))
			}

			c.expect(204, "DELETE", "/photos/a?versionId="+unreadable, nil)
			e.expectSameVersions(t)
		})
	}
}

// importVersions does what granary import does with the versions of the bucket there, other than those whose content is
// omitted.
func (c *client) importVersions(from *client, omitted string) {
	c.t.Helper()
	for _, v := range slices.Backward(c.w.versions(c.t, "there")) {
		if v.Marker {
			c.do("DELETE", "/photos/"+string(v.Key), nil, dateHeader, v.Modified.Format(http.TimeFormat))
			continue
		}
		a := from.expect(200, "GET", "/there/"+string(v.Key)+"?versionId="+v.Version, nil)
		h := http.Header{}
		for name, values := range a.Header() {
			h.Set(name, values[0])
		}
		if date, ok := s3client.OriginalDate(h); ok {
			v.Modified = date
		}
		if a.Body.String() != omitted {
			c.do("PUT", "/photos/"+string(v.Key), a.Body.Bytes(), dateHeader, v.Modified.Format(http.TimeFormat),
				"X-Amz-Meta-Granary-Version", h.Get("X-Amz-Meta-Granary-Version"))
		}
	}
}

// Versions that were imported from the destination have their dates, are not sent again, and are deleted there when
// they are deleted at the source. A version that was not imported stays.
func TestRecoveredVersionsAreRecognized(t *testing.T) {
	for _, setsDates := range []bool{false, true} {
		w, c, e := newSingleSource(t, true)
		there := &client{t: t, w: w, key: e.key}
		c.allowDates()
		if setsDates {
			there.allowDates()
		}
		for _, body := range []string{"old", "one", "two", "two"} {
			c.putVersion("a", body)
		}
		c.expect(204, "DELETE", "/photos/a", nil)
		originals := w.versions(t, "photos")
		w.mustRun(t, 5*time.Second)
		c.setDestination(e.target())
		complete := w.describeObjects(t, "there")

		c.setDestination(nil)
		for _, v := range originals {
			c.expect(204, "DELETE", "/photos/a?versionId="+v.Version, nil)
		}
		c.importVersions(there, "old")
		imported := w.versions(t, "photos")
		for i, v := range imported {
			if v.Modified.Unix() != originals[i].Modified.Unix() && (setsDates || !v.Marker) {
				t.Errorf("setsDates=%v: version %d has the date %v, want %v", setsDates, i, v.Modified,
					originals[i].Modified)
			}
		}

		e.log = nil
		c.setDestination(e.target())
		e.settle(t)
		if !slices.Equal(w.describeObjects(t, "there"), complete) || e.count("PUT ") > 0 {
			t.Fatalf("setsDates=%v: the history was sent again:\n%s", setsDates, strings.Join(e.log, "\n"))
		}

		// A copy inherits the recorded version, but is a new version nevertheless.
		copied := c.do("PUT", "/photos/a", nil, "X-Amz-Copy-Source", "photos/a?versionId="+imported[3].Version)
		for _, id := range []string{imported[3].Version, imported[1].Version, copied.Header().Get("X-Amz-Version-Id"),
			imported[0].Version, imported[2].Version} {
			e.settle(t)
			want := append(w.describeObjects(t, "photos"), complete[4])
			if got := w.describeObjects(t, "there"); !slices.Equal(got, want) {
				t.Fatalf("setsDates=%v: the destination has %q, want %q", setsDates, got, want)
			}
			c.expect(204, "DELETE", "/photos/a?versionId="+id, nil)
		}
		e.settle(t)
		if !slices.Equal(w.describeObjects(t, "there"), complete[4:]) {
			t.Errorf("setsDates=%v: the destination has %q", setsDates, w.describeObjects(t, "there"))
		}
	}
}

// A copy of an imported version records the same original, which may be the null version. The destination's own null
// version is no reason to leave the copy out.
func TestRestoredImportIsReplicated(t *testing.T) {
	for _, predatesVersioning := range []bool{false, true} {
		w, c, e := newSingleSource(t, !predatesVersioning)
		c.allowDates()
		c.putVersion("a", "one")
		c.setDestination(e.target())
		if predatesVersioning {
			withVersions(t, false)(w)
		}
		c.putVersion("a", "two")
		e.settle(t)

		c.setDestination(nil)
		for _, v := range w.versions(t, "photos") {
			c.expect(204, "DELETE", "/photos/a?versionId="+v.Version, nil)
		}
		c.importVersions(&client{t: t, w: w, key: e.key}, "")
		c.do("PUT", "/photos/a", nil, "X-Amz-Copy-Source", "photos/a?versionId="+w.versions(t, "photos")[1].Version)
		c.setDestination(e.target())
		e.expectSameVersions(t)
	}
}

// After a failover, the replica can be replicated back to the former source. That sends the new versions, including a
// restored one, and leaves the others alone. It also works while the former source is still being replicated.
func TestReplicationBackToFormerSource(t *testing.T) {
	for _, history := range []string{"plain", "expired version", "delete marker", "both directions"} {
		w, c, e := newSingleSource(t, true)
		first := c.putVersion("a", "one")
		if history == "delete marker" {
			c.expect(204, "DELETE", "/photos/a", nil)
		}
		c.putVersion("a", "two")
		c.setDestination(e.target())
		if history != "both directions" {
			c.setDestination(nil)
		}
		if history == "expired version" {
			c.expect(204, "DELETE", first, nil)
		}

		want := w.describeObjects(t, "photos")
		expectVersions := func() {
			t.Helper()
			w.mustRun(t, time.Minute)
			if got := w.describeObjects(t, "photos"); !slices.Equal(got, want) {
				t.Fatalf("%s: the former source has %q, want %q", history, got, want)
			}
		}
		c.ok(w.WithBucket("there", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
			to := e.target()
			to.Bucket = "photos"
			to.Key = string(c.key.ID)
			to.Secret = c.key.Secret
			return s.SetReplication(ctx, b, to)
		}))
		expectVersions()

		there, replicas := &client{t: t, w: w, key: e.key}, w.versions(t, "there")
		there.do("PUT", "/there/a", nil, "X-Amz-Copy-Source", "there/a?versionId="+replicas[len(replicas)-1].Version)
		there.expect(200, "PUT", "/there/a", []byte("new"))
		want = append(w.describeObjects(t, "there")[:2], want...)
		expectVersions()

		if history == "both directions" {
			c.putVersion("a", "six")
			there.expect(200, "PUT", "/there/a", []byte("ten"))
			w.mustRun(t, time.Minute)
			want = w.describeObjects(t, "photos")
			expectVersions()
		}
	}
}
