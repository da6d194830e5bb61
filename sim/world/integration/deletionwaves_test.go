package integration

import (
	"slices"
	"testing"
	"time"

	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/netsim"
	"granary/sim/world"
)

// withVersionedBucket is like withBucket, and enables versioning.
func withVersionedBucket(t *testing.T, o world.Options) *client {
	t.Helper()
	w, c := withBucket(t, o)
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	return c
}

// mustDeleteVersions is like deleteVersions, but expects no error, and returns the cost.
func (c *client) mustDeleteVersions(keys, versions []string) requestCost {
	c.t.Helper()
	var failures []error
	cost := c.measureCost(func() { failures = c.deleteVersions(keys, versions) })
	c.t.Logf("%d versions: %v, %d bytes", len(keys), cost.took, cost.bytes)
	if len(failures) > 0 {
		c.t.Fatalf("%d deletions failed: %v", len(failures), failures[0])
	}
	return cost
}

// Between very distant zones, even a wave of one version takes seconds. Waves must still grow if the link is fast.
func TestWavesGrowBetweenDistantZones(t *testing.T) {
	const longRoundTrip = 600 * time.Millisecond
	const roundTripsMax = 16 * 7 // of batches of 64 versions
	o := distantZones(0)
	o.Topology.Between.Delay = longRoundTrip / 2
	c, keys := withVersionedBucket(t, o), photoKeys(1000)
	c.putObjects(keys, object.InlineMax, 100)
	if cost := c.mustDeleteVersions(keys, c.putObjects(keys, 1, 100)); cost.took > roundTripsMax*longRoundTrip {
		t.Errorf("%d round trips, want at most %d", cost.took/longRoundTrip, roundTripsMax)
	}
}

// The content that travels is that of the version which becomes current, not that of the next older one.
func TestWavesWeighTheRemainingVersion(t *testing.T) {
	o := distantZones(2e6)
	o.Sched.Seed = 2 // the link is saturated, so with some seeds a deletion times out
	c, keys := withVersionedBucket(t, o), photoKeys(60)
	c.putObjects(keys, object.InlineMax, 4)
	versions := slices.Concat(c.putObjects(keys, 1, 20), c.putObjects(keys, 2, 20))
	c.mustDeleteVersions(slices.Concat(keys, keys), versions)
}

// A coordinator that is far from all replicas spends no round trips on weighing the versions.
func TestDeletionWithoutReplicaInZone(t *testing.T) {
	o := distantZones(0)
	o.Topology.Zones = append(o.Topology.Zones, netsim.Zone{Name: "d"})
	o.Topology.Nodes = append(o.Topology.Nodes, netsim.Node{Name: "d1", Zone: "d"})
	o.Gateways = []string{"d1"}
	c, keys := withVersionedBucket(t, o).from(3), photoKeys(64)
	one := c.mustDeleteVersions(keys[:1], c.putObjects(keys[:1], 1, 1))
	all := c.mustDeleteVersions(keys, c.putObjects(keys, 1, 20))
	if all.roundTrips() > one.roundTrips()+0.5 {
		t.Errorf("%.1f round trips, but %.1f for a single version", all.roundTrips(), one.roundTrips())
	}
}
