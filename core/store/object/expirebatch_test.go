package object

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/lib/job"
	"granary/core/s3/lifecycle"
	"granary/core/s3/tagging"
	"granary/core/store/bucket"
	"granary/core/store/object/expiry"
	"granary/core/store/object/model"
	"granary/core/store/object/reclaim"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// expirePage applies a rule to one page of the versioned test bucket, two days from now.
func (n *testNode) expirePage(rule lifecycle.Rule, from []byte) (page expiry.Stats) {
	n.c.T.Helper()
	b := &bucket.Bucket{ID: testBucket, Versioning: bucket.Versioned, Lifecycle: lifecycle.Rules{rule}}
	n.must(func(ctx context.Context, s *Store) (err error) {
		page, err = nodeOf(s).expirer.ExpirePage(ctx, b, n.Env.Wall().Add(48*time.Hour), from)
		return err
	})
	return page
}

// expireFrom is like expirePage, but continues to the end of the bucket.
func (n *testNode) expireFrom(rule lifecycle.Rule, from []byte) {
	n.c.T.Helper()
	for more := true; more; more = from != nil {
		from = n.expirePage(rule, from).Next
	}
}

// A window of versions expires in five round trips, whether they belong to one key or to many.
func TestExpirationRate(t *testing.T) {
	const half = expiry.WindowBytes / expiry.TrafficMin / 2
	c := newTestCluster(t, 1, 0)
	c.setVersioning(bucket.Versioned)
	a := c.nodes[0]
	a.writes("hot", "text")
	for i := range half {
		for _, k := range []string{"hot", fmt.Sprint(i), fmt.Sprint(i)} {
			a.writes(Key(k), "text")
		}
	}
	began := a.Env.Now()
	page := a.expirePage(lifecycle.Rule{NoncurrentDays: 1}, nil)
	if took := a.Env.Now() - began; page.Versions != 2*half || page.Traffic != expiry.WindowBytes ||
		took > 6*roundTrip {
		t.Errorf("%+v took %v", page, took)
	}
}

// One pass expires exactly the due versions of a key, wherever its pages end and its null version lies.
func TestExpirationAcrossPages(t *testing.T) {
	c := newTestCluster(t, 1, 0)
	a := c.nodes[0]
	a.expirer.PageRows = 1
	var want []string
	for null := 1; null <= 7; null++ {
		for size := 1; size <= 7; size++ {
			if size == null {
				c.setVersioning(bucket.Suspended)
			} else {
				c.setVersioning(bucket.Versioned)
			}
			a.writes(Key(fmt.Sprint(null)), strings.Repeat("x", size))
		}
		want = append(want, fmt.Sprintf("%d:7* %[1]d:6 %[1]d:5 %[1]d:4", null))
	}
	c.setVersioning(bucket.Versioned)
	a.expireFrom(lifecycle.Rule{NoncurrentDays: 1, NoncurrentKept: 3}, nil)
	got := strings.ReplaceAll(a.versions(VersionsQuery{Max: PageMax}), "0", "") // which marks a null version
	if got != strings.Join(want, " ") {
		t.Errorf("got %s, want %s", got, want)
	}
}

// Versions that are deleted between two pages do not count toward those that a rule retains.
func TestExpirationRecountsNewerVersions(t *testing.T) {
	c := newTestCluster(t, 1, 0)
	c.setVersioning(bucket.Versioned)
	a, newest := c.nodes[0], ""
	a.expirer.PageRows = 1
	for size := 1; size <= 5; size++ {
		newest = a.writes("k", strings.Repeat("x", size))
	}
	rule := lifecycle.Rule{NoncurrentDays: 1, NoncurrentKept: 2}
	next := a.expirePage(rule, nil).Next
	a.removes("k", newest)
	a.expireFrom(rule, next)
	a.lists("k:4* k:3 k:2")
}

// miss runs f while the last node is down, and returns that node.
func (c *testCluster) miss(f func()) *testNode {
	last := c.nodes[2]
	c.Run(time.Second)
	last.crash()
	f()
	c.Run(2 * replica.WriteTimeout)
	last.boot()
	c.Run(10 * time.Second)
	return last
}

func (n *testNode) checkVersions(want string) error {
	if got := n.versions(VersionsQuery{Max: PageMax}); got != want {
		return fmt.Errorf("the versions are %q, want %q", got, want)
	}
	return nil
}

// expiryAfterDeletion: a version becomes current again after the rules have been evaluated.
func expiryAfterDeletion(c *testCluster) error {
	c.setVersioning(bucket.Versioned)
	a := c.nodes[0]
	due := []model.VersionRef{{Name: a.writes("k", "1")}, {Name: a.writes("k", "22")}}
	a.removes("k", a.writes("k", "333"))
	a.must(func(ctx context.Context, s *Store) error {
		return s.Lifecycle().ExpireVersions(ctx, versionedBucket, "k", due, false)[0]
	})
	return a.checkVersions("k:2*")
}

// expiryMissedTags: it has missed a change of the tags, on which rules can depend.
func expiryMissedTags(c *testCluster) error {
	c.setVersioning(bucket.Versioned)
	a := c.nodes[0]
	old := a.writes("k", "1")
	a.writes("k", "22")
	c.miss(func() {
		a.must(func(ctx context.Context, s *Store) error { return setTags(ctx, s, "k", old, "keep=yes") })
	}).expireFrom(lifecycle.Rule{NoncurrentDays: 1}, nil)
	return a.checkVersions("k:2* k:1")
}

// expiryMissedVersion: it has a delete marker, but has missed the version that the marker hides.
func expiryMissedVersion(c *testCluster) error {
	c.setVersioning(bucket.Versioned)
	a := c.nodes[0]
	last := c.miss(func() { a.writes("k", "1") })
	last.removes("k", "")
	last.expireFrom(lifecycle.Rule{Markers: true}, nil)
	return a.checkVersions("k:marker* k:1")
}

// An object does not expire because of an outdated version row, if the node that applies the rules has received only
// the object row of a change.
func TestExpirationWithOutdatedVersionRow(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("lifecycle: a version row speaks for the object") {
		c := newClusterOf(t, 1, 0, flat(), table.GCConfig{}, mutant)
		c.setVersioning(bucket.Suspended)
		a := c.nodes[0]
		tag := func(k Key, tags string) {
			a.must(func(ctx context.Context, s *Store) error { return setTags(ctx, s, k, "", tags) })
		}
		for _, k := range []Key{"due", "k"} {
			a.writes(k, "1")
			tag(k, "temporary=yes")
		}
		last := c.miss(func() { tag("k", "") })
		last.expect("k", "", "1") // read repair delivers the object row
		c.Run(time.Second)

		temporary := lifecycle.Filter{Tags: tagging.Set{{Key: "temporary", Value: "yes"}}}
		last.expireFrom(lifecycle.Rule{Days: 1, Filter: temporary}, nil)
		expectDetected(t, mutant, problemsOf(a.checkVersions("due:marker0* k:10*")))
	}
}

// A delete marker is not alone if it hides an object that predates versioning, even if no replica of the quorum has
// both and has made the object the null version.
func TestExpirationOfMarkerAboveUnconvertedObject(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: a listing omits the originals") {
		c := newClusterOf(t, 1, 0, flat(), table.GCConfig{}, mutant)
		a, b := c.nodes[0], c.nodes[1]
		last := c.miss(func() { a.writes("k", "1") })
		c.setVersioning(bucket.Versioned)
		reconnect := c.inject(requestFault{from: last, to: "a", method: writeMethod})
		last.removes("k", "")
		c.Run(time.Second)
		reconnect()

		b.crash()
		last.expireFrom(lifecycle.Rule{Markers: true}, nil)
		expectDetected(t, mutant, problemsOf(last.compareObject("k", "marker")))
	}
}

// compareObject returns an error unless a read of a key has the result want, in the words of testNode.version.
func (n *testNode) compareObject(k Key, want string) error {
	if got := n.version(k, ""); got != want {
		return fmt.Errorf("object %s is %.200q, want %q", k, got, want)
	}
	return nil
}

// problemsOf converts an error or nil into the argument of expectDetected.
func problemsOf(err error) []string {
	if err == nil {
		return nil
	}
	return []string{err.Error()}
}

// successorAtStaleReplica: a node deletes the current version. It has missed the write of the successor, and the
// deletion of more versions than it could rule out one by one.
func successorAtStaleReplica(c *testCluster) error {
	c.setVersioning(bucket.Versioned)
	a := c.nodes[0]
	a.writes("k", "oldest")
	last := c.miss(func() { a.writes("k", "successor") })
	var deleted []RemoveRequest
	for range 20 {
		deleted = append(deleted, RemoveRequest{Key: "k", Version: last.writes("k", "deleted")})
	}
	newest := last.writes("k", "newest")
	c.miss(func() { a.removeAll(deleted) })
	began := last.Env.Now()
	last.removes("k", newest)
	if took := last.Env.Now() - began; took > 20*roundTrip {
		return fmt.Errorf("the deletion took %v", took)
	}
	return a.reads("k", []byte("successor"))
}

// expiryDuringUndelete: the deletion of a marker is decided after the scan, but has not reached the object row.
func expiryDuringUndelete(c *testCluster) error {
	c.setVersioning(bucket.Versioned)
	a, marker := c.nodes[0], RemoveRequest{Key: "k"}
	due := []model.VersionRef{{Name: a.writes("k", "1")}}
	a.must(func(ctx context.Context, s *Store) error {
		b := &bucket.Bucket{ID: testBucket, Versioning: bucket.Versioned}
		marker.Version = s.Remove(ctx, b, []RemoveRequest{marker})[0].Version
		edit := s.editor().startVersionEdit(ctx, b.ID, "k", marker.Version)
		if _, r := s.removeVersion(ctx, edit, marker); r.Err != nil {
			return r.Err
		}
		if err := s.Lifecycle().ExpireVersions(ctx, b, "k", due, false)[0]; !errors.Is(err, model.ErrStateChanged) {
			return err
		}
		return nil
	})
	a.removes("k", marker.Version)
	return a.reads("k", []byte("1"))
}

// No replica mistakes the requests of an expiration for those of clients, to which the job would then yield.
func TestExpirationIsNotClientActivity(t *testing.T) {
	c := newTestCluster(t, 1, 0)
	c.setVersioning(bucket.Versioned)
	a := c.nodes[0]
	countYielding := func() (count int) {
		a.must(func(ctx context.Context, _ *Store) error { return a.Env.Sleep(ctx, 2*roundTrip) })
		for _, n := range c.nodes {
			n.must(func(ctx context.Context, s *Store) error {
				began := n.Env.Now()
				work := job.Work{Took: time.Millisecond, Yield: job.YieldToClients, Charge: job.ChargeNothing}
				err := n.Jobs.Find(reclaim.RefReleaseJob).Rest(ctx, work)
				if n.Env.Now()-began > time.Millisecond {
					count++
				}
				return err
			})
		}
		return count
	}
	a.writes("key", "old")
	a.writes("key", "new")
	if n := countYielding(); n != len(c.nodes) {
		t.Errorf("%d nodes yield after a PUT", n)
	}
	a.must(func(ctx context.Context, _ *Store) error { return a.Env.Sleep(ctx, time.Second) })
	page := a.expirePage(lifecycle.Rule{Days: 1, NoncurrentDays: 1}, nil)
	if n := countYielding(); n > 0 || page.Objects != 1 || page.Versions != 1 {
		t.Errorf("%d nodes yield after %+v", n, page)
	}
}
