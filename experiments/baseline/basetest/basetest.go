// Package basetest provides the conformance tests for the baseline stores. They check that histories are
// linearizable under faults, that mutants are detected, that a seed reproduces its run, and that each
// operation takes the number of round trips that its design predicts.
package basetest

import (
	"bytes"
	"context"
	"reflect"
	"slices"
	"testing"
	"time"

	"granary/experiments/baseline/linear"
	"granary/experiments/baseline/site"
	"granary/netsim"
	"granary/sim/sched"
)

// Preset returns the named preset topology, or fails the test.
func Preset(t *testing.T, name string) netsim.Topology {
	t.Helper()
	topology, err := netsim.Preset(name)
	if err != nil {
		t.Fatal(err)
	}
	return topology
}

// StartWorld starts a simulation without jitter, so that every latency is a multiple of the round-trip time.
// The simulation stops when the test ends.
func StartWorld(t *testing.T, open site.OpenFunc, mutants ...string) *site.World {
	t.Helper()
	w, err := site.New(sched.Options{Seed: 1, Mutants: mutants}, Preset(t, "3dc-100ms-flat"), open)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Sched.Stop)
	return w
}

// faultPlan returns a workload with both crashes and network partitions.
func faultPlan(t *testing.T) linear.Plan {
	return linear.Plan{Topology: Preset(t, "3dc-100ms"), Clients: 5, Requests: 40, Keys: 3,
		Timeout: 5 * time.Second, Crashes: true, Partitions: true}
}

// CheckLinearizable checks the histories of the given number of seeds for linearizability. Seed 0 runs
// without faults, and all of its requests must succeed. The other seeds inject faults, and most of their
// requests must succeed.
func CheckLinearizable(t *testing.T, open site.OpenFunc, seeds uint64) {
	t.Helper()
	for seed := range seeds {
		p := faultPlan(t)
		p.Crashes, p.Partitions = seed != 0, seed != 0
		r := runPlan(t, seed, p, open)
		if bad := linear.NonLinearizableKeys(r.History); bad != nil {
			t.Errorf("seed %d: not linearizable: %q", seed, bad)
		}
		if seed == 0 && r.Failed > 0 || seed > 0 && (r.Faults == 0 || r.Answered < 2*r.Failed) {
			t.Errorf("seed %d: %d faults, %d answers, %d failures", seed, r.Faults, r.Answered, r.Failed)
		}
	}
}

// CheckMutantCaught runs the workload with a mutant enabled, and fails the test unless one of the given
// number of seeds produces a non-linearizable history.
func CheckMutantCaught(t *testing.T, open site.OpenFunc, mutant string, seeds uint64) {
	t.Helper()
	for seed := range seeds {
		if linear.NonLinearizableKeys(runPlan(t, seed, faultPlan(t), open, mutant).History) != nil {
			return
		}
	}
	t.Errorf("mutant %q: not caught in %d runs", mutant, seeds)
}

// CheckDeterministic checks that two runs with the same seed are identical and that a different seed produces
// a different run.
func CheckDeterministic(t *testing.T, open site.OpenFunc) {
	t.Helper()
	p := faultPlan(t)
	a, b, other := runPlan(t, 7, p, open), runPlan(t, 7, p, open), runPlan(t, 8, p, open)
	if !reflect.DeepEqual(a, b) {
		t.Errorf("two runs of a seed differ:\n%+v\n%+v", a, b)
	}
	if a.Hash == other.Hash {
		t.Error("another seed gives the same run")
	}
}

func runPlan(t *testing.T, seed uint64, p linear.Plan, open site.OpenFunc, mutants ...string) *linear.Result {
	t.Helper()
	r, err := linear.Run(sched.Options{Seed: seed, Mutants: mutants}, p, open)
	if err != nil {
		t.Fatalf("seed %d: %v", seed, err)
	}
	return r
}

// RoundTrips is the expected number of round trips for each operation.
type RoundTrips struct{ Buckets, List, Get, Put, Remove int }

// CheckRoundTrips measures the latency of each operation for a client in the given zone, after connections
// have been opened and a leader has been elected. The test fails if a latency differs from the expected round
// trips by a millisecond or more.
func CheckRoundTrips(t *testing.T, open site.OpenFunc, zone int, want RoundTrips) {
	t.Helper()
	w := StartWorld(t, open)
	key, value := "key", []byte("value")
	measured := false
	checkLatency := func(what string, rounds int, f func(ctx context.Context, s site.Store) error) {
		start := w.Sched.Now()
		if err := w.RunOnNode(zone, site.RequestTimeout, f); err != nil {
			t.Errorf("%s: %v", what, err)
		}
		off := w.Sched.Now() - start - time.Duration(rounds)*100*time.Millisecond
		if measured && off.Abs() > time.Millisecond {
			t.Errorf("%s from zone %d took %v more than %d round trips", what, zone, off, rounds)
		}
	}
	checkValue := func(what string, got []byte) {
		if !bytes.Equal(got, value) {
			t.Errorf("%s: got %q, want %q", what, got, value)
		}
	}
	requests := func() {
		for _, key = range []string{site.BucketsKey, "key"} {
			checkLatency("Put", want.Put, func(ctx context.Context, s site.Store) error {
				return s.Put(ctx, key, value)
			})
		}
		checkLatency("Get", want.Get, func(ctx context.Context, s site.Store) error {
			got, err := s.Get(ctx, key)
			checkValue("Get", got)
			return err
		})
		checkLatency("Buckets", want.Buckets, func(ctx context.Context, s site.Store) error {
			got, err := s.Buckets(ctx)
			checkValue("Buckets", got)
			return err
		})
		list := func(keys ...string) {
			checkLatency("List", want.List, func(ctx context.Context, s site.Store) error {
				got, err := s.List(ctx)
				if !slices.Equal(got, keys) {
					t.Errorf("the listing has %q, want %q", got, keys)
				}
				return err
			})
		}
		list(key)
		checkLatency("Remove", want.Remove, func(ctx context.Context, s site.Store) error {
			return s.Remove(ctx, key)
		})
		list()
	}
	err := w.Do(time.Hour, func(ctx context.Context) error {
		requests() // opens connections
		measured = true
		requests()
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
