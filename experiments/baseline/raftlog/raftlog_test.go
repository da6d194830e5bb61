package raftlog

import (
	"context"
	"testing"
	"time"

	"granary/experiments/baseline/basetest"
	"granary/experiments/baseline/linear"
	"granary/experiments/baseline/site"
	"granary/sim/sched"
)

func TestLinearizable(t *testing.T) { basetest.CheckLinearizable(t, Open, 20) }

func TestDeterministic(t *testing.T) { basetest.CheckDeterministic(t, Open) }

func TestRoundTrips(t *testing.T) {
	basetest.CheckRoundTrips(t, Open, 0, basetest.RoundTrips{Buckets: 1, List: 1, Get: 1, Put: 1, Remove: 1})
	basetest.CheckRoundTrips(t, Open, 1, basetest.RoundTrips{Buckets: 2, List: 2, Get: 2, Put: 2, Remove: 2})
}

// A partitioned leader is unaware that a new leader has been elected. The ReadIndex heartbeats detect this;
// without them its clients would read overwritten values.
func TestPartitionedLeaderServesNoStaleReads(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("raftlog/read without index") {
		stale := 0
		for seed := range uint64(60) { // different phases of the leader's clock
			if linear.NonLinearizableKeys(cutOff(t, seed, mutant)) != nil {
				stale++
			}
		}
		if (stale > 0) != (mutant != "") {
			t.Errorf("mutant %q: %d of 60 histories are not linearizable", mutant, stale)
		}
	}
}

// cutOff isolates the leader for 3 s. Meanwhile one client writes at another site, and one reads at the
// leader's.
func cutOff(t *testing.T, seed uint64, mutant string) []linear.Op {
	o := sched.Options{Seed: seed, Mutants: []string{mutant}}
	w, err := site.New(o, basetest.Preset(t, "3dc-100ms"), Open)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Sched.Stop()
	var log linear.Recorder
	err = w.Do(time.Hour, func(ctx context.Context) error {
		log.SendAndRecord(w, 0, site.RequestTimeout, linear.Op{Kind: linear.Put, Key: "k", Value: 1})
		if err := w.Env.Sleep(ctx, time.Duration(seed)*17*time.Millisecond); err != nil {
			return err
		}
		if err := w.Net.Model().Isolate(w.Hosts[0].Zone); err != nil {
			return err
		}
		end := w.Sched.Now() + 3*time.Second
		w.Env.Go("writer", func() {
			for value := uint64(2); w.Sched.Now() < end; value++ {
				log.SendAndRecord(w, 1, 3*time.Second,
					linear.Op{Client: 1, Kind: linear.Put, Key: "k", Value: value})
			}
		})
		for w.Sched.Now() < end {
			log.SendAndRecord(w, 0, 50*time.Millisecond, linear.Op{Client: 2, Kind: linear.Get, Key: "k"})
			if err := w.Env.Sleep(ctx, time.Millisecond); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return log.History
}

// After the leader crashes, a new one is elected within the maximum election timeout plus two voting rounds.
// Acknowledged writes survive, even a restart of all members.
func TestElection(t *testing.T) {
	w := basetest.StartWorld(t, Open)
	var log linear.Recorder
	err := w.Do(time.Hour, func(ctx context.Context) error {
		log.SendAndRecord(w, 0, site.RequestTimeout, linear.Op{Kind: linear.Put, Key: "k", Value: 1})
		w.Crash(0)
		start := w.Sched.Now()
		got := log.SendAndRecord(w, 1, site.RequestTimeout, linear.Op{Kind: linear.Get, Key: "k"})
		waited, most := w.Sched.Now()-start, 2*electionTicks*tickInterval+time.Second
		if got.Value != 1 || waited < electionTicks*tickInterval-tickInterval || waited > most {
			t.Errorf("read %d after %v, want 1 within %v", got.Value, waited, most)
		}
		log.SendAndRecord(w, 2, site.RequestTimeout, linear.Op{Kind: linear.Put, Key: "k", Value: 2})
		w.Crash(1)
		w.Crash(2)
		for i := range w.Hosts {
			w.Boot(i)
		}
		if err := w.Env.Sleep(ctx, time.Second); err != nil {
			return err
		}
		if got := log.SendAndRecord(w, 0, site.RequestTimeout, linear.Op{Kind: linear.Get, Key: "k"}); got.Value != 2 {
			t.Errorf("after restarts read %d, want 2", got.Value)
		}
		return nil
	})
	if err != nil || log.Failed > 0 {
		t.Errorf("%v, %d requests failed", err, log.Failed)
	}
}
