package integration

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/node"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/sched"
)

// TestMonotonicReadStoresNoNullVersion: with two replicas, a monotonic read often writes its result back. That must
// not create a version row for an unversioned object, which would outlive the object.
func TestMonotonicReadStoresNoNullVersion(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: a monotonic read stores a null version") {
		w, c := withBucket(t, replicaOptions(2), mutant)
		c.expect(200, "PUT", "/photos/k", []byte("deleted"))
		photos := w.bucketOf(t, "photos")

		// The row is read without its content, so it is written back only if the other replica's reply is late.
		w.Machines[1].SetPaused(true)
		w.Sched.After(time.Second, func() { w.Machines[1].SetPaused(false) })
		c.runPatiently(func(ctx context.Context, _ rt.Env, n *node.Node) error {
			monotonic := n.Objects().WithOptions(table.ReadOptions{Consistency: table.Monotonic})
			_, err := monotonic.VersionDeletedAt(ctx, photos.ID, "k", object.NullVersion)
			return err
		})
		c.expect(204, "DELETE", "/photos/k", nil)

		// A listing would show such a row only after the object's tombstone has been purged.
		stored := slices.Concat(rowsOf(w.Machines[0], replica.Version), rowsOf(w.Machines[1], replica.Version))
		if (len(stored) > 0) != (mutant != "") {
			t.Errorf("mutant %q: after the deletion, the nodes have the version rows %q", mutant, stored)
		}
	}
}

// Two replicas each miss one write of a key: one before versioning, and one after. A listing of versions must agree
// with a read of the null version.
func TestNullVersionIsListedExactly(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: a listing omits the originals") {
		for _, isDeleted := range []bool{false, true} {
			w, c := withBucket(t, threeNodes(netsim.Path{Delay: time.Millisecond}), mutant)
			method, status := "PUT", 200
			if isDeleted {
				c.expect(200, "PUT", "/photos/cat", []byte("deleted"))
				w.mustRun(t, time.Second)
				method, status = "DELETE", 204
			}
			c.whileDown(w.Machines[0], func() { c.from(2).expect(status, method, "/photos/cat", nil) })
			c.ok(w.SetVersioning("photos", bucket.Versioned))
			c.whileDown(w.Machines[1], func() { c.from(2).expect(200, "PUT", "/photos/cat", []byte("new")) })
			w.Kill(w.Machines[2])

			isListed := strings.Contains(c.expect(200, "GET", "/photos?versions", nil).Body.String(), ">null<")
			if (isListed == isDeleted) != (mutant != "") {
				t.Errorf("mutant %q: after an unversioned %s, the null version is listed: %v", mutant, method, isListed)
			}
			if read := c.do("GET", "/photos/cat?versionId=null", nil).Code; (read == 200) == isDeleted {
				t.Errorf("after a %s before versioning, a read of the null version gets %d", method, read)
			}
		}
	}
}

// A listing of versions names a lost object row as it does a lost version row, and continues behind it.
func TestLostObjectRowAmongVersions(t *testing.T) {
	w, c := withReplicas(t, 3)
	for _, key := range []string{"a", "aa", "lost-object", "z"} {
		c.store(key, 10)
	}
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	c.putVersion("b", "content")
	c.putVersion("lost-version", "content")
	c.toggleRows(w.Machines, replica.Object, "lost-object")
	c.toggleRows(w.Machines, replica.Version, "lost-version")

	c.expectFailure("DataLost", "GET", "/photos?versions")
	c.expect(200, "GET", "/photos?versions&max-keys=1", nil)
	c.expect(200, "GET", "/photos?versions&key-marker=m", nil)

	var listed []string
	b := w.bucketOf(t, "photos")
	c.runPatiently(func(ctx context.Context, _ rt.Env, n *node.Node) error {
		for q := (object.VersionsQuery{Max: object.PageMax, ReportLost: true}); ; {
			page, err := n.Objects().Lister().ListVersions(ctx, b.ID, q)
			for _, v := range page.Versions {
				listed = append(listed, fmt.Sprint(v.Key, ":", v.Lost))
			}
			if err != nil || !page.Truncated {
				return err
			}
			q.KeyMarker, q.VersionMarker = page.NextKey, page.NextVersion
		}
	})
	want := []string{"a:false", "aa:false", "b:false", "lost-object:true", "lost-version:true", "z:false"}
	if !slices.Equal(listed, want) {
		t.Errorf("listed %q, want %q", listed, want)
	}
}
