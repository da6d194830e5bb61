package world

import (
	"testing"

	"granary/netsim"
	"granary/sim/testtier"
)

// presetTopology returns a built-in topology.
func presetTopology(t *testing.T, name string) netsim.Topology {
	t.Helper()
	topology, err := netsim.Preset(name)
	if err != nil {
		t.Fatal(err)
	}
	return topology
}

// newFormedCluster returns a world in which all machines are one cluster. It returns an error if the cluster cannot be
// formed, which mutants may cause. The world is closed at the end of the test.
func newFormedCluster(t *testing.T, o Options, mutants ...string) (*World, error) {
	t.Helper()
	testtier.SkipSlow(t, "TestAcknowledgedWritesSurvivePowerCut", "TestCatchUpWithoutReads",
		"TestEveryReadKeepsItsLevel", "TestCheckFindsInjectedDamage", "TestTooFewFragments", "TestK2VConditions",
		"TestObjectLockResponses", "TestRevocationReachesCutOffNode", "TestRoundTripBudgets")
	o.Sched.Mutants = mutants
	w, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Close)
	return w, w.FormCluster()
}

// withBucket returns a formed world with a bucket, photos, and a client of the first machine.
func withBucket(t *testing.T, o Options, mutants ...string) (*World, *client) {
	t.Helper()
	w, err := newFormedCluster(t, o, mutants...)
	if err != nil {
		t.Fatal(err)
	}
	key, err := w.MakeBucket("photos")
	if err != nil {
		t.Fatal(err)
	}
	return w, &client{t: t, w: w, key: key}
}
