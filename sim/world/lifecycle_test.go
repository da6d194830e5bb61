package world

import (
	"crypto/md5"
	"encoding/base64"
	"slices"
	"testing"
	"time"

	"granary/core/store/object/model"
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
	down := slices.IndexFunc(w.Machines, func(m *Machine) bool { return m.ID == first })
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
