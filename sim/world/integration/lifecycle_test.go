package integration

import (
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/store/object/model"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

// TestLifecycle checks that objects matching a lifecycle rule expire within an hour, even though the
// responsible node is down, and that other objects remain.
func TestLifecycle(t *testing.T) {
	w, c := newBucket(t, 9)
	for _, key := range []string{"log/a", "log/b", "a"} {
		if a := c.do("PUT", "/photos/"+key, []byte("x")); a.Code != 200 {
			t.Fatal(a.Code, a.Body)
		}
	}
	rules := []byte("<LifecycleConfiguration><Rule><Filter><Prefix>log/</Prefix></Filter>" +
		"<Status>Enabled</Status><Expiration><Date>2020-01-01</Date></Expiration></Rule>" +
		"</LifecycleConfiguration>")
	sum := md5.Sum(rules)
	if a := c.do("PUT", "/photos?lifecycle", rules, "Content-Md5",
		base64.StdEncoding.EncodeToString(sum[:])); a.Code != 200 {
		t.Fatal(a.Code, a.Body)
	}
	w.mustRun(t, time.Second)
	n := w.Machines[0].Node
	buckets, err := n.Buckets().LocalBuckets()
	if err != nil || len(buckets) != 1 {
		t.Fatal(buckets, err)
	}
	first, ok := n.Cluster().FirstInSyncReplica(model.HashPrefixOf(buckets[0].ID))
	down := slices.IndexFunc(w.Machines, func(m *world.Machine) bool { return m.ID == first })
	if !ok || down < 0 {
		t.Fatal(first, ok)
	}
	w.Crash(w.Machines[down])
	w.mustRun(t, 65*time.Minute)
	c.at = (down + 1) % len(w.Machines)
	for key, want := range map[string]int{"log/a": 404, "log/b": 404, "a": 200} {
		if a := c.do("GET", "/photos/"+key, nil); a.Code != want {
			t.Errorf("%s: %d, want %d", key, a.Code, want)
		}
	}
}

// A node is stopped in the middle of a page, and the rule is deleted meanwhile. When the node continues, it must not
// finish the page.
func TestDeletedRuleStopsRunningPage(t *testing.T) {
	testtier.SkipSlow(t)
	const objects = 300 // more than expire concurrently
	for _, mutant := range sched.MutantsToTest("lifecycle: a page outlives its rules") {
		w, c := newBucket(t, 1, mutant)
		for i := range objects {
			c.putVersion(fmt.Sprint(i), "x")
		}
		rules := []byte("<LifecycleConfiguration><Rule><Filter></Filter><Status>Enabled</Status>" +
			"<Expiration><Date>2020-01-01</Date></Expiration></Rule></LifecycleConfiguration>")
		sum := md5.Sum(rules)
		c.do("PUT", "/photos?lifecycle", rules, "Content-Md5", base64.StdEncoding.EncodeToString(sum[:]))

		// Start the pass at a known time.
		for _, m := range w.Machines {
			m.Node.Jobs().Find("lifecycle").Pause()
		}
		c.ok(w.SkipTime(time.Hour))
		w.mustRun(t, 20*time.Second)
		id, _ := w.Machines[0].Node.Cluster().FirstInSyncReplica(model.HashPrefixOf(w.bucketOf(t, "photos").ID))
		at := slices.IndexFunc(w.Machines, func(m *world.Machine) bool { return m.ID == id })
		scanner := w.Machines[at]
		scanner.Node.Jobs().Find("lifecycle").Resume()
		w.mustRun(t, 160*time.Millisecond)
		scanner.SetPaused(true)

		c.at = (at + 1) % len(w.Machines)
		countObjects := func() int { return strings.Count(c.do("GET", "/photos", nil).Body.String(), "<Key>") }
		w.mustRun(t, 20*time.Second)
		c.expect(204, "DELETE", "/photos?lifecycle", nil)
		w.mustRun(t, time.Minute)
		kept := countObjects()
		if kept == 0 || kept == objects {
			t.Fatalf("%d objects remain, so the node was not stopped within the page", kept)
		}

		scanner.SetPaused(false)
		w.mustRun(t, time.Minute)
		if left := countObjects(); (left == kept) != (mutant == "") {
			t.Errorf("mutant %q: %d objects remain of the %d that outlived the rule", mutant, left, kept)
		}
	}
}
