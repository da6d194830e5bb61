package integration

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"testing"
	"time"

	k2vclient "granary/core/api/k2v/client"
	"granary/core/node"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/netsim"
	"granary/sim/world"
)

// distantZones returns the options of three nodes in three zones that are roundTrip apart. An uplink of 0 is unlimited.
func distantZones(uplink netsim.BitRate) world.Options {
	topology := netsim.UniformTopology("distant", 3, 1, netsim.Path{Delay: roundTrip / 2}, netsim.Path{})
	for i := range topology.Zones {
		topology.Zones[i].Up, topology.Zones[i].Queue = uplink, 200*time.Millisecond
	}
	o := world.DefaultOptions(1, topology)
	if uplink == 0 {
		o.Net.TCP.InitialWindow, o.Net.TCP.KeepWindow = 1<<16, true // count round trips without TCP slow start
	}
	return o
}

// requestCost is the duration of some requests, and the traffic between zones until a second after their end.
type requestCost struct {
	took  time.Duration
	bytes int64
}

func (r requestCost) roundTrips() float64 { return float64(r.took) / float64(roundTrip) }

func (c *client) measureCost(requests func()) (cost requestCost) {
	c.w.mustRun(c.t, 5*time.Second)
	c.w.Net.Model().ResetTraffic()
	began := c.w.Sched.Now()
	requests()
	cost.took = c.w.Sched.Now() - began
	c.w.mustRun(c.t, time.Second)
	cost.bytes = c.sumZoneTraffic()
	return cost
}

// sumZoneTraffic returns the bytes that three zones have sent to each other since the counters were reset.
func (c *client) sumZoneTraffic() (sent int64) {
	for _, zone := range []string{"a", "b", "c"} {
		traffic, err := c.w.Net.Model().Traffic(zone)
		c.ok(err)
		sent += traffic.Sent
	}
	return sent
}

// photoKeys returns n keys of a typical length, in ascending order.
func photoKeys(n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprintf("photos/%05d/IMG_%08d.jpg", i/10, i))
	}
	return keys
}

// runPatiently is like World.RunOn for the client's machine, but waits for an hour.
func (c *client) runPatiently(f func(context.Context, rt.Env, *node.Node) error) {
	c.t.Helper()
	m, done := c.w.Machines[c.at], rt.NewFuture[struct{}](c.w.Env)
	m.Env.Go("bulk request", func() { done.Set(struct{}{}, f(m.Env.Background(), m.Env, m.Node)) })
	c.ok(c.w.Do(time.Hour, func(ctx context.Context) error {
		_, err := done.Get(ctx)
		return err
	}))
}

// putObjects writes an object of the given size to each key of the bucket photos, and returns the version IDs.
func (c *client) putObjects(keys []string, size, concurrency int) []string {
	c.t.Helper()
	b, versions := c.w.bucketOf(c.t, "photos"), make([]string, len(keys))
	c.runPatiently(func(ctx context.Context, env rt.Env, n *node.Node) error {
		return rt.Each(ctx, env, "put", concurrency, len(keys), func(ctx context.Context, i int) error {
			body := plainBody{bytes.NewReader(uniqueContent(keys[i], size))}
			info, err := n.Objects().Put(ctx, &b, object.Key(keys[i]), nil, int64(size), body, object.WriteOptions{})
			versions[i] = info.VersionName
			return err
		})
	})
	return versions
}

// deleteVersions deletes one version of each key in one request, and returns the errors.
func (c *client) deleteVersions(keys, versions []string) (failures []error) {
	c.t.Helper()
	b, removals := c.w.bucketOf(c.t, "photos"), make([]object.RemoveRequest, len(keys))
	for i, k := range keys {
		removals[i] = object.RemoveRequest{Key: object.Key(k), Version: versions[i]}
	}
	c.runPatiently(func(ctx context.Context, _ rt.Env, n *node.Node) error {
		for _, r := range n.Objects().Remove(ctx, &b, removals) {
			if r.Err != nil {
				failures = append(failures, r.Err)
			}
		}
		return nil
	})
	return failures
}

var listedKeys = flag.Int("listed-keys", 1000, "the number of objects in TestTrafficOfListings, a multiple of 1,000")

// The replicas confirm the rows that the coordinator or a node in its zone has, and send them only if that is stale.
// Either way, a page takes one round trip.
func TestTrafficOfListings(t *testing.T) {
	const pageRows = 1000
	// pageBytesMax covers the pings of a second too. Without digests, a page takes more than 100 KB.
	const pageBytesMax = 8 << 10

	for _, coordinator := range []string{"replica", "gateway", "stale"} {
		t.Run(coordinator, func(t *testing.T) {
			o, keys := distantZones(0), photoKeys(*listedKeys)
			if coordinator == "gateway" {
				o.Topology.Nodes = append(o.Topology.Nodes, netsim.Node{Name: "a2", Zone: "a"})
				o.Gateways = []string{"a2"}
			}
			o.PauseAntiEntropy = true
			w, c := withBucket(t, o)
			write := func() {
				c.putObjects(keys, 1, 100)
				c.loadRows(loadItems, false, keys[:pageRows]...)
			}
			if coordinator == "stale" {
				c.putObjects(keys, 2, 100)
				c.whileDown(w.Machines[2], write)
			} else {
				write()
			}
			c = c.from(len(w.Machines) - 1)

			expectCost := func(name string, want, extraTrips int, list func() []string) {
				var listed []string
				cost := c.measureCost(func() { listed = list() })
				t.Logf("%s of %d keys: %.1f round trips, %d bytes", name, len(listed), cost.roundTrips(), cost.bytes)
				pages := (want + pageRows - 1) / pageRows
				sendsRows := cost.bytes > int64(pages*pageBytesMax)
				isSlow := cost.roundTrips() > 1.1*float64(pages+extraTrips)
				if len(listed) != want || isSlow || sendsRows != (coordinator == "stale") {
					t.Errorf("%s: want %d keys in %d round trips, and rows only for a stale replica", name, want,
						pages+extraTrips)
				}
			}
			follow := func(query string) func() []string {
				return func() []string {
					names, _ := c.followPages(query)
					return names
				}
			}
			expectCost("ListObjectsV2", len(keys), 0, follow("list-type=2"))

			// A replica that has missed the overwrite of a null version predicts the wrong position for that marker.
			repetitions := 0
			if coordinator == "stale" {
				repetitions = 1
			}
			laterPages := len(keys)/pageRows - 1
			expectCost("ListObjectVersions", len(keys), laterPages*repetitions, follow("versions"))
			expectCost("ListObjectVersions after a marker", pageRows-1, repetitions,
				follow("versions&version-id-marker=null&key-marker="+keys[len(keys)-pageRows]))
			expectCost("ReadBatch", pageRows, 0, func() []string {
				found, _ := c.readK2VPage(k2vclient.Search{PK: "pk", Limit: pageRows})
				return found
			})
		})
	}
}

// A request deletes many versions in few round trips on a fast link, and without timeouts on a slow one, whatever
// content has to travel with them.
func TestDeletionOfManyVersions(t *testing.T) {
	const slow = 2e6
	for _, tc := range []struct {
		name          string
		uplink        netsim.BitRate
		size, keys    int
		largeKeys     int // further keys, whose versions have the largest inline content
		restores      bool
		roundTripsMax float64
	}{
		{name: "1,000 of 1 byte", size: 1, keys: 1000, roundTripsMax: 25},
		{name: "1,000 of 1 byte at 2 Mbit/s", uplink: slow, size: 1, keys: 1000},
		{name: "300 of 1 byte and 50 of 32 KiB at 2 Mbit/s", uplink: slow, size: 1, keys: 300, largeKeys: 50},
		{name: "100 above versions of 8 KiB at 2 Mbit/s", uplink: slow, size: 8 << 10, keys: 100, restores: true},
		{name: "30 above versions of 32 KiB at 2 Mbit/s", uplink: slow, largeKeys: 30, restores: true},
	} {
		w, c := withBucket(t, distantZones(tc.uplink))
		c.ok(w.SetVersioning("photos", bucket.Versioned))
		keys := photoKeys(tc.keys + tc.largeKeys)
		versions := c.putObjects(keys[:tc.keys], tc.size, 20)
		versions = append(versions, c.putObjects(keys[tc.keys:], object.InlineMax, 4)...)
		remaining := 0
		if tc.restores {
			versions, remaining = c.putObjects(keys, 1, 20), len(keys)
		}

		var failures []error
		cost := c.measureCost(func() { failures = c.deleteVersions(keys, versions) })
		t.Logf("%s: %.1f round trips, %d bytes, %d failed", tc.name, cost.roundTrips(), cost.bytes, len(failures))
		if len(failures) > 0 {
			t.Errorf("%s: %v", tc.name, failures[0])
			continue
		}
		if tc.roundTripsMax > 0 && cost.roundTrips() > tc.roundTripsMax {
			t.Errorf("%s: want at most %g round trips", tc.name, tc.roundTripsMax)
		}
		for _, query := range []string{"list-type=2", "versions"} {
			if names, _ := c.followPages(query); len(names) != remaining {
				t.Errorf("%s: %s lists %d keys, want %d", tc.name, query, len(names), remaining)
			}
		}
	}
}
