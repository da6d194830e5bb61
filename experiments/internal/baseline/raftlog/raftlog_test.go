package raftlog

import (
	"context"
	"testing"
	"time"

	"granary/sim/check"
	"granary/sim/sched"
	"granary/sim/testbed"
	"granary/sim/testtier"
)

func startCluster(t *testing.T, seed uint64, reads ReadMode, mutant string) *testbed.Cluster {
	c, err := testbed.NewCluster(testbed.Config{Seed: seed, Mutants: []string{mutant}}, Options{Reads: reads}.Open)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// A partitioned leader is unaware that a new leader has been elected. The heartbeats of a read, or the end of its
// lease, reveal this; otherwise its clients would read overwritten values.
func TestPartitionedLeaderServesNoStaleReads(t *testing.T) {
	testtier.SkipSlow(t)
	for _, mutant := range sched.MutantsToTest("raftlog/read without index") {
		stale := 0
		for seed := range uint64(60) { // different phases of the leader's clock
			reads := []ReadMode{IndexReads, LeaseReads}[seed%2]
			found, _, err := testbed.Linearizable(isolateLeader(t, seed, reads, mutant))
			if found != nil || err != nil {
				stale++
			}
		}
		if (stale > 0) != (mutant != "") {
			t.Errorf("mutant %q: %d of 60 histories are not linearizable", mutant, stale)
		}
	}
}

// isolateLeader isolates the leader for 3 s. Meanwhile one client writes in another zone, and one reads in the
// leader's.
func isolateLeader(t *testing.T, seed uint64, reads ReadMode, mutant string) *check.History {
	c := startCluster(t, seed, reads, mutant)
	err := c.Do(time.Hour, func(ctx context.Context) error {
		c.Put("a1", "k", 1)
		if err := c.Env.Sleep(ctx, time.Duration(seed)*17*time.Millisecond); err != nil {
			return err
		}
		c.Sched.Fail(c.Net.Model().Isolate("a"))
		end := c.Sched.Now() + 3*time.Second
		c.Env.Go("writer", func() {
			for value := check.ValueID(2); c.Sched.Now() < end; value++ {
				c.Put("b1", "k", value)
			}
		})
		for c.Sched.Now() < end {
			c.Env.Go("reader", func() { c.Get("a1", "k") })
			if err := c.Env.Sleep(ctx, 50*time.Millisecond); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return &c.History
}

// After the leader crashes, a new one is elected within the maximum election timeout plus two voting rounds.
// Acknowledged writes survive, even a restart of all members.
func TestElection(t *testing.T) {
	c := startCluster(t, 1, IndexReads, "")
	err := c.Do(time.Hour, func(ctx context.Context) error {
		c.Put("a1", "k", 1)
		c.Crash(c.Machines[0])
		got := c.Get("b1", "k")
		waited, most := got.ReturnedAt-got.CalledAt, 2*electionTicks*tickInterval+time.Second
		if got.Value != 1 || waited < electionTicks*tickInterval-tickInterval || waited > most {
			t.Errorf("read %v after %v, want v1 within %v", got.Value, waited, most)
		}
		c.Put("c1", "k", 2)
		for _, m := range c.Machines {
			c.Crash(m)
			c.BootIfDown(m)
		}
		if err := c.Env.Sleep(ctx, time.Second); err != nil {
			return err
		}
		if got := c.Get("a1", "k"); got.Value != 2 {
			t.Errorf("after restarts: %v, want v2", got)
		}
		return nil
	})
	if ok := c.History.CountOutcome(check.OK); err != nil || ok != len(c.History.Ops) {
		t.Errorf("%v, %d of %d requests succeeded", err, ok, len(c.History.Ops))
	}
}

// A follower that comes back under a heavy load of reads receives the missed entries about once.
func TestCatchUpSendsTheLogOnce(t *testing.T) {
	c := startCluster(t, 1, IndexReads, "")
	const writes, size = 10, 50_000
	c.ValueSize = size
	err := c.Do(time.Hour, func(ctx context.Context) error {
		c.Put("a1", "large", 1)
		c.Crash(c.Machines[2])
		if err := c.Env.Sleep(ctx, 5*time.Second); err != nil {
			return err
		}
		for i := range check.ValueID(writes) {
			c.Put("a1", "large", 2+i)
		}
		c.Net.Model().ResetTraffic()
		c.BootIfDown(c.Machines[2])
		for range 600 {
			c.Env.Go("reader", func() { c.Get("a1", "absent") })
			if err := c.Env.Sleep(ctx, 5*time.Millisecond); err != nil {
				return err
			}
		}
		return nil
	})
	traffic, _ := c.Net.Model().Traffic("c")
	if err != nil || traffic.Received < writes*size || traffic.Received > 3*writes*size {
		t.Errorf("the follower has received %d bytes for a log of %d: %v", traffic.Received, writes*size, err)
	}
}
