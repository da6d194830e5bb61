package integration

import (
	"context"
	"crypto/md5"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"granary/core/node"
	"granary/core/s3/auth"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/sim/testtier"
)

// describeVersions describes every version of a bucket as a client can see it: content, headers, tags and
// lock. It shares no code with the comparison that replication makes.
func (w *testWorld) describeVersions(t *testing.T, name string) (all []string) {
	t.Helper()
	b, versions := w.bucketOf(t, name), w.versions(t, name)
	all = make([]string, len(versions))
	for i, v := range versions {
		all[i] = string(v.Key) + " delete marker"
		if v.Marker {
			continue
		}
		w.runAsClient(t, func(ctx context.Context) error {
			return w.RunOn(ctx, w.anyRunningMachine(), func(ctx context.Context, n *node.Node) (err error) {
				all[i], err = describeVersion(ctx, n.Objects(), b.ID, v)
				return err
			})
		})
	}
	return all
}

func describeVersion(ctx context.Context, s *object.Store, b bucket.BucketID, v object.VersionEntry) (string, error) {
	o, err := s.Get(ctx, b, v.Key, object.GetOptions{Version: v.Version})
	if err != nil {
		return "", err
	}
	defer o.Close()
	info := o.Info()
	r, err := o.Open(ctx, 0, info.Size)
	if err != nil {
		return "", err
	}
	defer r.Close()
	data, err := io.ReadAll(r)
	var headers []string
	for _, h := range info.Headers {
		if !strings.HasPrefix(h.Name, "x-amz-meta-granary-") && h.Value != "binary/octet-stream" {
			headers = append(headers, fmt.Sprintf("%s=%.30s(%d)", h.Name, h.Value, len(h.Value)))
		}
	}
	slices.Sort(headers)
	return fmt.Sprintf("%s %x %s %v retention=%d until %d hold=%v", v.Key, md5.Sum(data), info.ETag, headers,
		info.Lock.Mode, info.Lock.Until, info.Lock.LegalHold), err
}

// expectEqual waits for an empty backlog, and then compares the whole state of both buckets.
func (e *externalStore) expectEqual(t *testing.T) {
	t.Helper()
	e.settle(t)
	if diff := cmp.Diff(e.w.describeVersions(t, "photos"), e.w.describeVersions(t, "there")); diff != "" {
		t.Errorf("(-source +destination)\n%s", diff)
	}
}

// expectEqualObjects is like expectEqual for a destination without versioning, which has only the current versions.
func (e *externalStore) expectEqualObjects(t *testing.T) {
	t.Helper()
	e.settle(t)
	var current []string
	described := e.w.describeVersions(t, "photos")
	for i, v := range e.w.versions(t, "photos") {
		if v.Latest && !v.Marker {
			current = append(current, described[i])
		}
	}
	if diff := cmp.Diff(current, e.w.describeVersions(t, "there"), cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("(-source +destination)\n%s", diff)
	}
}

// withSourceVersions returns a setup that enables versioning on the source only.
func withSourceVersions(t *testing.T) func(*testWorld) {
	return func(w *testWorld) {
		if err := w.SetVersioning("photos", bucket.Versioned); err != nil {
			t.Fatal(err)
		}
		w.mustRun(t, 5*time.Second)
	}
}

// withVersions returns a setup that enables versioning, and optionally object lock, on both buckets.
func withVersions(t *testing.T, locks bool) func(*testWorld) {
	return func(w *testWorld) {
		for _, name := range []string{"photos", "there"} {
			err := w.SetVersioning(name, bucket.Versioned)
			if err == nil && locks {
				err = w.EnableObjectLock(name)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		w.mustRun(t, 5*time.Second)
	}
}

// putInParts writes an object as a multipart upload of one part. Failures are ignored.
func (c *client) putInParts(path string, data []byte, header ...string) {
	c.t.Helper()
	id := textBetween(c.do("POST", path+"?uploads", nil, header...).Body.String(), "<UploadId>", "<")
	etag := c.do("PUT", path+"?partNumber=1&uploadId="+id, data).Header().Get("ETag")
	c.do("POST", path+"?uploadId="+id, []byte("<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>"+etag+
		"</ETag></Part></CompleteMultipartUpload>"))
}

// randomChanges makes random changes in the bucket photos. It draws from few keys, contents and values, so that
// successive states often differ in only one respect.
type randomChanges struct {
	*client
	r     *rand.Rand
	locks bool
	// metadata holds the values that a metadata field may get.
	metadata []string
}

// fullMetadata is a value that leaves no room for the metadata that replication adds.
var fullMetadata = strings.Repeat("x", object.MetaMax-1)

func (c randomChanges) pick(values ...string) string { return values[c.r.IntN(len(values))] }

func (c randomChanges) write(path string) {
	var header []string
	for _, h := range [][2]string{{"Content-Type", "text/plain"}, {"Cache-Control", "no-store"},
		{"Content-Disposition", "inline"}, {"X-Amz-Tagging", c.pick("n=1", "n=2", "n=1&m=2")},
		{"X-Amz-Meta-N", c.pick(c.metadata...)}} {
		if c.r.IntN(2) == 0 {
			header = append(header, h[0], h[1])
		}
	}
	if data := []byte(c.pick("", "a", "a", "b")); c.r.IntN(5) == 0 {
		c.putInParts(path, data, header...)
	} else {
		c.do("PUT", path, data, header...)
	}
}

// changeVersion deletes or amends a random version. Retentions only grow, since replication never weakens one.
func (c randomChanges) changeVersion() {
	all := c.w.versions(c.t, "photos")
	if len(all) == 0 {
		return
	}
	v := all[c.r.IntN(len(all))]
	path, query := "/photos/"+auth.EscapePath(string(v.Key)), ""
	if v.Version != "" {
		query = "versionId=" + v.Version
	}
	put := func(resource, doc string) {
		c.do("PUT", path+"?"+resource+"&"+query, []byte(doc), "Content-Md5", contentMD5(doc),
			"X-Amz-Bypass-Governance-Retention", "true")
	}
	switch n := c.r.IntN(10); {
	case n < 3:
		// A versioned destination keeps such a version: see TestVersionWithoutRecordIsKept.
		isFull := strings.Contains(fmt.Sprint(c.do("HEAD", path+"?"+query, nil).Header()), fullMetadata)
		if !isFull || v.Version == "" || v.Version == object.NullVersion {
			c.do("DELETE", path+"?"+query, nil)
		}
	case n < 4:
		c.do("DELETE", path+"?tagging&"+query, nil)
	case n < 6 || !c.locks:
		put("tagging", "<Tagging><TagSet><Tag><Key>n</Key><Value>"+c.pick("1", "2")+"</Value></Tag></TagSet></Tagging>")
	case n < 7:
		put("legal-hold", "<LegalHold><Status>"+c.pick("ON", "OFF")+"</Status></LegalHold>")
	default:
		put("retention", c.retention(c.pick("GOVERNANCE", "COMPLIANCE")))
	}
}

// retention returns a retention document whose date is the same throughout a day.
func (c *client) retention(mode string) string {
	until := c.w.Env.Wall().Truncate(24 * time.Hour).Add(1000 * time.Hour).UTC().Format(time.RFC3339)
	return "<Retention><Mode>" + mode + "</Mode><RetainUntilDate>" + until + "</RetainUntilDate></Retention>"
}

// run makes changes while nodes crash and the other store fails, and then heals everything.
func (c randomChanges) run(e *externalStore, steps int) {
	trouble := 0
	e.fails = func(*http.Request) (int, bool) {
		if n := c.r.IntN(100); n < trouble {
			return 503, false
		} else {
			return 0, n < 2*trouble
		}
	}
	bootAll := func() {
		for _, machine := range c.w.Machines {
			c.w.BootIfDown(machine)
		}
		c.w.mustRun(c.t, 20*time.Second)
	}
	for range steps {
		path := fmt.Sprintf("/photos/%d%%20+", c.r.IntN(3))
		switch n := c.r.IntN(40); {
		case n < 17:
			c.write(path)
		case n < 21:
			c.do("DELETE", path, nil)
		case n < 37:
			c.changeVersion()
		case n < 39:
			trouble = []int{0, 0, 20}[c.r.IntN(3)]
		default:
			bootAll()
			down := c.r.IntN(3)
			c.w.Crash(c.w.Machines[down])
			c.at = (down + 1) % 3
		}
		c.w.mustRun(c.t, time.Duration(c.r.IntN(6000))*time.Millisecond)
	}
	trouble = 0
	bootAll()
}

// TestReplicationModel applies random changes under faults, and checks that an empty backlog means that both buckets
// have the same state.
func TestReplicationModel(t *testing.T) {
	for seed := range uint64(testtier.Repetitions(5, 10)) {
		mode := []string{"unversioned", "versioned", "suspended", "locked", "versioned source"}[seed%5]
		t.Run(fmt.Sprint(mode, seed), func(t *testing.T) {
			setup, expectEqual := withVersions(t, mode == "locked"), (*externalStore).expectEqual
			switch mode {
			case "unversioned":
				setup = func(*testWorld) {}
			case "versioned source":
				setup, expectEqual = withSourceVersions(t), (*externalStore).expectEqualObjects
			}
			w, c, e := newReplicatedBucket(t, seed, true, setup)
			m := randomChanges{c, w.Sched.Rand("replication model"), mode == "locked", []string{"1", "2"}}
			if mode != "suspended" { // a null version with full metadata would outlive its replacement
				m.metadata = append(m.metadata, fullMetadata)
			}
			for round := range 2 {
				if round == 1 && mode == "suspended" {
					c.ok(w.SetVersioning("photos", bucket.Suspended))
				}
				m.run(e, 30)
				expectEqual(e, t)
			}
		})
	}
}

// TestReplicationFollowsInterruptedChange: a change to the current version is in the feed before the object row
// reflects it. A destination without versioning receives its outcome, wherever its coordinator crashes.
func TestReplicationFollowsInterruptedChange(t *testing.T) {
	const tags = "<Tagging><TagSet><Tag><Key>n</Key><Value>1</Value></Tag></TagSet></Tagging>"
	for name, change := range map[string]func(c *client, version string){
		"deletion": func(c *client, version string) { c.do("DELETE", "/photos/k?versionId="+version, nil) },
		"tags": func(c *client, _ string) {
			c.do("PUT", "/photos/k?tagging", []byte(tags), "Content-Md5", contentMD5(tags))
		},
	} {
		t.Run(name, func(t *testing.T) {
			w, c, e := newReplicatedBucket(t, 1, true, withSourceVersions(t))
			for c.at = range w.Machines {
				for delay := 150 * time.Millisecond; delay < 400*time.Millisecond; delay += 100 * time.Millisecond {
					c.hangUp = 0
					if c.at > 0 { // the first node deletes a key's only version
						c.expect(200, "PUT", "/photos/k", []byte("older"))
					}
					written := c.do("PUT", "/photos/k", []byte(fmt.Sprint(c.at, delay)))
					e.settle(t)

					c.hangUp = delay
					change(c, written.Header().Get("X-Amz-Version-Id"))
					w.Crash(w.Machines[c.at])
					w.mustRun(t, time.Second)
					w.BootIfDown(w.Machines[c.at])
					e.expectEqualObjects(t)
				}
			}
		})
	}
}
