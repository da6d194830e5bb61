package integration

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/store/table"
	"granary/sim/world"
)

// setConsistency sets the consistency level of the client's bucket.
func (c *client) setConsistency(name string, level table.Consistency) {
	c.t.Helper()
	if err := c.w.SetConsistency(name, level); err != nil {
		c.t.Fatal(err)
	}
	if err := c.w.Sched.Run(5 * time.Second); err != nil {
		c.t.Fatal(err)
	}
}

// TestRoundTripsByConsistencyLevel measures the round trips of reads at each consistency level, set per
// bucket or by header.
func TestRoundTripsByConsistencyLevel(t *testing.T) {
	_, c := flatWorld(t, 5)
	c.must(200, 2, "PUT", "/bucket", nil)
	small, big := content(1024), content(2<<20)
	for _, tc := range []struct {
		level  table.Consistency
		rounds float64
	}{
		{level: table.Monotonic, rounds: 1},
		{level: table.Eventual, rounds: 0},
		{level: table.ReadAfterWrite, rounds: 1},
	} {
		c.setConsistency("bucket", tc.level)
		c.must(200, 1, "PUT", "/bucket/small", small)
		c.must(200, 1, "PUT", "/bucket/big", big)
		if err := c.w.Sched.Run(time.Second); err != nil { // the third replica copies the data
			t.Fatal(err)
		}
		c.must(200, tc.rounds, "HEAD", "/bucket/small", nil)
		for path, want := range map[string][]byte{"/bucket/small": small, "/bucket/big": big} {
			if got := c.must(200, tc.rounds, "GET", path, nil); !bytes.Equal(got.Body.Bytes(), want) {
				t.Errorf("%v: %s came back changed", tc.level, path)
			}
		}
		got := c.must(200, tc.rounds, "GET", "/bucket?list-type=2", nil)
		if strings.Count(got.Body.String(), "<Key>") != 2 {
			t.Errorf("%v: listing: %s", tc.level, got.Body)
		}
		c.must(200, 0, "GET", "/bucket/small", nil, "X-Granary-Consistency", "eventual")
		c.must(200, 1, "GET", "/bucket/small", nil, "X-Granary-Consistency", "monotonic")
		c.must(204, 1, "DELETE", "/bucket/small", nil)
	}
}

// Every kind of read must receive its request's level: it waits for another zone unless that level is eventual.
func TestEveryReadKeepsItsLevel(t *testing.T) {
	w, c := flatWorld(t, 5)
	c.expect(200, "PUT", "/bucket", nil)
	c.expect(200, "PUT", "/bucket/k", content(10))
	upload := textBetween(c.do("POST", "/bucket/k?uploads", nil).Body.String(), "<UploadId>", "</UploadId>")
	w.mustRun(t, time.Second)
	for _, target := range []string{"/k", "/k?partNumber=1", "/k?tagging", "/k?acl", "/k?uploadId=" + upload, "",
		"?versions", "?uploads"} {
		status := 200
		if target == "/k?partNumber=1" {
			status = 206
		}
		c.must(status, 0, "GET", "/bucket"+target, nil, "X-Granary-Consistency", "eventual")
		c.must(status, 1, "GET", "/bucket"+target, nil)
	}
}

// TestMonotonicListing stores a key on only one replica. Once a listing has returned it, listings that do not
// consult that replica must return it too.
func TestMonotonicListing(t *testing.T) {
	for _, level := range []table.Consistency{table.Monotonic, table.ReadAfterWrite} {
		w, c := flatWorld(t, 6)
		c.must(200, 2, "PUT", "/bucket", nil)
		c.setConsistency("bucket", level)
		c.must(200, 1, "PUT", "/bucket/known", content(10))
		model := w.Net.Model()
		zone := func(i int) string { return w.Machines[i].Zone }
		last := len(w.Machines) - 1
		check := func(err error) {
			if err != nil {
				t.Fatal(err)
			}
		}
		// The write reaches only its own zone.
		check(model.Isolate(zone(0)))
		if got := c.do("PUT", "/bucket/half/new", content(10)); got.Code != 503 {
			t.Fatalf("a write of one replica: %d", got.Code)
		}
		// The zone is connected to the second one again, which copies the missed write only after it is
		// asked.
		check(model.EndIsolation(zone(0)))
		check(model.Isolate(zone(last)))
		list := func(at int) bool {
			c.at = at
			got := c.do("GET", "/bucket?list-type=2&delimiter=/", nil)
			if got.Code != 200 {
				t.Fatalf("listing at %s: %d %s", zone(at), got.Code, got.Body)
			}
			return strings.Contains(got.Body.String(), "<Prefix>half/</Prefix>")
		}
		if !list(0) {
			t.Fatalf("%v: the zone that stored it does not list it", level)
		}
		check(model.EndIsolation(zone(last)))
		check(model.Isolate(zone(0)))
		seen := list(last)
		if level == table.Monotonic && !seen {
			t.Error("a monotonic listing went back")
		}
		t.Logf("%v: listed again: %v", level, seen)
	}
}

// With one replica full and another down, nothing can be written back. An acknowledged object is read all the same.
func TestMonotonicReadWithFullReplica(t *testing.T) {
	o := threeSites(1)
	o.DiskSizes = map[string]world.DiskSize{"a1": {Blocks: 1 << 40, Metadata: 2 << 20, Reserve: 1 << 20}}
	w, c := withBucket(t, o)
	c = c.from(1)

	var newest string
	for i := range 100 {
		newest = fmt.Sprintf("/photos/%03d", i)
		c.expect(200, "PUT", newest, uniqueContent(newest, 32_000))
	}
	w.Crash(w.Machines[2])
	w.mustRun(t, 30*time.Second)

	if a := c.expect(200, "GET", newest, nil); !bytes.Equal(a.Body.Bytes(), uniqueContent(newest, 32_000)) {
		t.Errorf("%s has the wrong content", newest)
	}
	c.expect(507, "PUT", "/photos/another", uniqueContent("another", 32_000))
}
