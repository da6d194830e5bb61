package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/service/verify"
	"granary/sim/sched"
)

func (c *client) putVersioning(status string) {
	c.t.Helper()
	c.expect(200, "PUT", "/photos?versioning",
		fmt.Appendf(nil, "<VersioningConfiguration><Status>%s</Status></VersioningConfiguration>", status))
	c.w.mustRun(c.t, 2*time.Second)
}

// loseWriteToTagging races a conditional PUT of "new" with tagging, until the null version remains the older object.
func (c *client) loseWriteToTagging(path string) {
	c.t.Helper()
	const tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
	for delay := time.Duration(0); delay < 40*time.Millisecond; delay += 2 * time.Millisecond {
		c.expect(200, "PUT", path, []byte("older"))
		c.w.mustRun(c.t, time.Second)
		statuses := c.raceSteps(func(n int) time.Duration { return time.Duration(n) * delay },
			moveStep{path, "new", []string{"If-Match", "*"}}, moveStep{path + "?tagging", tags, nil})
		c.w.mustRun(c.t, time.Second)
		if statuses[0] == 200 && c.describeObjects(path+"?versionId=null") == "older1" {
			return
		}
	}
	c.t.Fatalf("no race has lost the write of %s", path)
}

// TestUpgradeRepairsOrReportsNullVersions: a conditional write that was lost at feature level 2 returns once the
// upgrade is finished. If a later version has discarded it, a verification reports its key.
func TestUpgradeRepairsOrReportsNullVersions(t *testing.T) {
	w := newUnjoinedMachines(t, 1, 3, membership.BuildInfo{Version: "old", Level: membership.Level2})
	if err := w.FormCluster(); err != nil {
		t.Fatal(err)
	}
	key, err := w.MakeBucket("photos")
	c := &client{t: t, w: w, key: key}
	c.ok(err)
	c.putVersioning("Enabled")
	c.putVersioning("Suspended")
	c.loseWriteToTagging("/photos/kept")
	c.loseWriteToTagging("/photos/lost")
	c.expectAtRest(nil, "the object row has")
	c.putVersioning("Enabled")
	c.expect(200, "PUT", "/photos/lost", []byte("next"))

	for _, m := range w.Machines {
		w.restartWith(t, m, membership.BuildInfo{Version: "new", Level: membership.LevelMax})
	}
	c.expectOnAllNodes("/photos/kept?versionId=null", []byte("older"))
	c.ok(w.finishUpgrade())
	w.mustRun(t, 30*time.Second)

	c.expect(200, "PUT", "/photos/kept", []byte("next"))
	c.expectOnAllNodes("/photos/kept?versionId=null", []byte("new"))
	r := c.verify(`{"full":true}`)
	if want := []verify.ObjectName{{Bucket: "photos", Key: "lost"}}; !slices.Equal(r.OutdatedKeys, want) {
		t.Errorf("outdated null versions: %v, want %v", r.OutdatedKeys, want)
	}
	c.expectAtRest(nil, "")
}

// TestMonotonicReadStoresNoNullVersion: with two replicas, a monotonic read often writes its result back. That must
// not create a version row for an unversioned object, which would outlive the object.
func TestMonotonicReadStoresNoNullVersion(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: a monotonic read stores a null version") {
		w, c := withBucket(t, replicaOptions(2), mutant)
		c.expect(200, "PUT", "/photos/k", []byte("deleted"))

		// The marker is read without its content, so it is written back only if the other replica's reply is late.
		w.Machines[1].SetPaused(true)
		w.Sched.After(time.Second, func() { w.Machines[1].SetPaused(false) })
		c.do("GET", "/photos?versions&key-marker=k&version-id-marker=null", nil, "X-Granary-Consistency", "monotonic")
		c.expect(204, "DELETE", "/photos/k", nil)

		listing := c.from(1).expect(200, "GET", "/photos?versions", nil).Body.String() +
			c.expect(200, "GET", "/photos?versions", nil).Body.String()
		if strings.Contains(listing, "<Key>") != (mutant != "") {
			t.Errorf("mutant %q: after the deletion, the nodes list %s", mutant, listing)
		}
	}
}
