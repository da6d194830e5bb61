// Package integration holds the scenario tests, which drive whole simulated clusters of package world through their
// APIs. They share one package because each package of tests links a program of its own.
package integration

import (
	"testing"

	"granary/netsim"
	"granary/sim/testtier"
	"granary/sim/world"
)

// testWorld is a world with the helper methods of these tests.
type testWorld struct{ *world.World }

// newWorld is like world.New.
func newWorld(o world.Options) (*testWorld, error) {
	w, err := world.New(o)
	if err != nil {
		return nil, err
	}
	return &testWorld{w}, nil
}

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
func newFormedCluster(t *testing.T, o world.Options, mutants ...string) (*testWorld, error) {
	t.Helper()
	testtier.SkipSlow(t, "TestAcknowledgedWritesSurvivePowerCut", "TestCatchUpWithoutReads",
		"TestEveryReadKeepsItsLevel", "TestCheckFindsInjectedDamage", "TestTooFewFragments", "TestK2VConditions",
		"TestObjectLockResponses", "TestRevocationReachesCutOffNode", "TestRoundTripBudgets")
	o.Sched.Mutants = mutants
	w, err := newWorld(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Close)
	return w, w.FormCluster()
}

// withBucket returns a formed world with a bucket, photos, and a client of the first machine.
func withBucket(t *testing.T, o world.Options, mutants ...string) (*testWorld, *client) {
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
