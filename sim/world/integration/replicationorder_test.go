package integration

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/lib/hlc"
	"granary/core/node"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// refuseWrites makes the store refuse the uploads of one key, or of none if key is empty.
func (e *externalStore) refuseWrites(key string) {
	e.fails = func(r *http.Request) (int, bool) {
		return map[bool]int{true: 403}[r.Method == "PUT" && r.URL.Path == "/there/"+key], false
	}
}

func (c *client) copyObject(from, to string) {
	c.t.Helper()
	c.do("PUT", "/photos/"+to, nil, "X-Amz-Copy-Source", "photos/"+from)
}

// When logs are rotated, no key is overwritten at the destination before its content has arrived under the next name.
// Keys that exchange their contents do not wait for each other.
func TestRenameIsReplicatedBeforeOverwrite(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("replication: an overwrite overtakes its copy") {
		w, c, e := newSingleSource(t, false, mutant)
		c.putVersion("a", "one")
		c.putVersion("b", "two")
		c.setDestination(e.target())
		before := w.describeObjects(t, "there")

		e.refuseWrites("c")
		c.copyObject("b", "c")
		c.copyObject("a", "b")
		c.putVersion("a", "new")
		w.mustRun(t, time.Minute)
		if got := w.describeObjects(t, "there"); slices.Equal(got, before) != (mutant == "") {
			t.Errorf("mutant %q: the destination has %q, and had %q", mutant, got, before)
		}
		e.refuseWrites("")
		e.expectSameVersions(t)

		e.refuseWrites("d")
		c.copyObject("a", "d")
		c.copyObject("b", "a")
		c.copyObject("d", "b")
		c.expect(204, "DELETE", "/photos/d", nil)
		e.expectSameVersions(t)
	}
}

// A copy that the destination keeps refusing holds up the new content of its source for only a day. That day
// continues after a restart, and excludes the downtime.
func TestOverwriteStopsWaitingForRefusedCopy(t *testing.T) {
	w, c, e := newSingleSource(t, false)
	c.putVersion("a", "one")
	c.setDestination(e.target())
	before := w.describeObjects(t, "there")

	e.refuseWrites("b")
	c.copyObject("a", "b")
	c.putVersion("a", "new")
	for _, wantOld := range []bool{true, false} {
		w.mustRun(t, time.Minute)
		c.ok(w.SkipTime(13 * time.Hour))
		w.mustRun(t, time.Minute)
		w.switchOffFor(t, 20*time.Hour)
		w.mustRun(t, time.Minute)
		if got := w.describeObjects(t, "there"); slices.Equal(got, before) != wantOld {
			t.Errorf("after %v, the destination has %q, and had %q", w.Sched.Now(), got, before)
		}
	}
}

// The AWS CLI renames a large object with UploadPartCopy, which gives it another ETag.
func TestMultipartCopyIsReplicatedBeforeDeletion(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("replication: a multipart copy is taken for an upload") {
		w, c, e := newSingleSource(t, false, mutant)
		c.putVersion("a", "film")
		c.setDestination(e.target())

		e.refuseWrites("b")
		id := textBetween(c.do("POST", "/photos/b?uploads", nil).Body.String(), "<UploadId>", "<")
		part := c.do("PUT", "/photos/b?partNumber=1&uploadId="+id, nil, "X-Amz-Copy-Source", "photos/a")
		c.expect(200, "POST", "/photos/b?uploadId="+id, []byte("<CompleteMultipartUpload><Part><PartNumber>1"+
			"</PartNumber><ETag>"+textBetween(part.Body.String(), "<ETag>", "<")+
			"</ETag></Part></CompleteMultipartUpload>"))
		c.expect(204, "DELETE", "/photos/a", nil)
		w.mustRun(t, time.Minute)
		if got := w.describeObjects(t, "there"); (len(got) == 1) != (mutant == "") {
			t.Errorf("mutant %q: the destination has %q", mutant, got)
		}
		e.refuseWrites("")
		e.expectSameVersions(t)
	}
}

// The destination stops serving the copies from before the source became versioned when the key's last version is
// deleted, whether directly or as from a trash.
func TestDeletionHidesCopyFromBeforeVersioning(t *testing.T) {
	w, c, e := newSingleSource(t, false)
	there := &client{t: t, w: w, key: e.key}
	c.ok(w.SetVersioning("there", bucket.Versioned))
	c.putVersion("a", "draft")
	c.setDestination(e.target())
	c.putVersion("a", "private")
	c.putVersion("b", "private")
	e.settle(t)
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	c.expect(204, "DELETE", "/photos/b", nil)
	e.settle(t)

	for _, v := range slices.Backward(w.versions(t, "photos")) {
		c.expect(204, "DELETE", "/photos/"+string(v.Key)+"?versionId="+v.Version, nil)
		e.settle(t)
		there.expect(404, "GET", "/there/"+string(v.Key), nil)
	}
	if got := w.describeObjects(t, "there"); len(got) != 5 {
		t.Errorf("the destination has %q, want three versions and two delete markers", got)
	}
}

// newLateWrite returns a function that stores an empty object with the key k and the present timestamp, as a delayed
// message would. With onlyChange, it stores only the entry in the feed, as if that had been read from another replica.
func (c *client) newLateWrite() (version string, deliver func(onlyChange bool)) {
	b := c.w.bucketOf(c.t, "photos")
	v := model.Version{
		ID:         model.VersionID{1},
		Stamp:      hlc.At(c.w.Env.Wall()),
		State:      model.StateComplete,
		Versioning: b.Versioning,
		ETag:       model.NewETag("d41d8cd98f00b204e9800998ecf8427e"),
	}
	sequence, registry := v.OrderKey(), &replica.Registry{}
	tables := model.RegisterTables(registry, bucket.RegisterTables(registry))
	change, err := tables.Changes.EncodeRow(model.ChangeSortKey(bucket.Replicator, v.Stamp, v.ID),
		model.ChangeRow{
			Key:      []byte("k"),
			Kind:     model.Created,
			Version:  v.S3VersionID(),
			Stamp:    v.Stamp,
			Sequence: sequence[:],
		})
	c.ok(err)
	state, err := tables.BuildRows("k", v)
	c.ok(err)
	c.w.mustRun(c.t, time.Second)

	return v.S3VersionID(), func(onlyChange bool) {
		item := table.WriteItem{With: state}
		if onlyChange {
			item.With = []replica.Row{change}
		}
		c.w.runAsClient(c.t, func(ctx context.Context) error {
			return c.w.RunOn(ctx, c.w.Machines[0], func(ctx context.Context, n *node.Node) error {
				_, err := n.Tables().WriteOne(ctx, table.Write{
					PK:    model.PartitionKeyOf(b.ID),
					Items: []table.WriteItem{item},
				})
				return err
			})
		})
		c.w.mustRun(c.t, 20*time.Second)
	}
}

// A write is replicated even if its change can be read long before the write itself.
func TestReplicationAwaitsWriteOfUnknownOutcome(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("replication: an unsettled write is acknowledged") {
		for _, versioned := range []bool{false, true} {
			w, c, e := newSingleSource(t, versioned, mutant)
			c.putVersion("k", "old")
			c.setDestination(e.target())
			_, deliver := c.newLateWrite()
			deliver(true)
			deliver(false)
			e.settle(t)
			got, want := w.describeObjects(t, "there"), w.describeObjects(t, "photos")
			if slices.Equal(got, want) != (mutant == "") {
				t.Errorf("mutant %q: the destination has %q, and the source %q", mutant, got, want)
			}
		}
	}
}

// The change of a write that was lost with its only replica does not stay in the backlog.
func TestLostWriteLeavesBacklog(t *testing.T) {
	o := singleNode()
	o.GC = table.GCForRequestMax(2 * time.Minute)
	w, c := withBucket(t, o)
	e := w.newExternalStore(t)
	c.setDestination(e.target())
	_, deliver := c.newLateWrite()
	deliver(true)
	if s := w.replicationBacklog(t); s.Backlog != 1 || !strings.Contains(s.Pending[0].Error, "unknown outcome") {
		t.Errorf("the status is %+v", s)
	}
	e.expectSameVersions(t)
}

// A version that appears after a newer one has been sent does not become current at the destination. The status names
// it until it is deleted, or can be sent after all.
func TestOvertakenVersionIsNamed(t *testing.T) {
	for _, deletesNewer := range []bool{false, true} {
		w, c, e := newSingleSource(t, true)
		c.putVersion("k", "old")
		c.setDestination(e.target())
		late, deliver := c.newLateWrite()
		deleted := c.putVersion("k", "new")
		e.settle(t)
		want := w.describeObjects(t, "photos")

		deliver(false)
		if got := w.describeObjects(t, "there"); !slices.Equal(got, want) {
			t.Errorf("the destination has %q, want %q", got, want)
		}
		if s := w.replicationBacklog(t); s.Backlog != 1 || !strings.Contains(s.Pending[0].Error, late) {
			t.Errorf("version %s is not named: %+v", late, s)
		}
		if !deletesNewer {
			deleted = "/photos/k?versionId=" + late
		}
		c.expect(204, "DELETE", deleted, nil)
		e.expectSameVersions(t)
	}
}

// A deletion that is already under way is not sent once the operator has stopped replicating deletions.
func TestRunningTaskObeysDisabledDeletions(t *testing.T) {
	w, c, e := newSingleSource(t, false)
	c.putVersion("a", "one")
	c.setDestination(e.target())
	b, n := w.bucketOf(t, "photos"), w.Machines[0].Node

	target := e.target()
	e.fails = func(r *http.Request) (int, bool) {
		if r.Method == "HEAD" && r.URL.Path == "/there/a" && target.Deletions {
			target.Deletions = false
			if err := n.Buckets().SetReplication(r.Context(), b, target); err != nil {
				t.Error(err)
			}
		}
		return 0, false
	}
	c.expect(204, "DELETE", "/photos/a", nil)
	w.mustRun(t, time.Minute)
	if got := w.describeObjects(t, "there"); len(got) != 1 || target.Deletions {
		t.Errorf("the destination has %q; deletions are enabled: %v", got, target.Deletions)
	}
}
