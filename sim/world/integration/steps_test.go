package integration

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/service/rebalance"
	"granary/core/store/block/repair"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/sim/sched"
	"granary/sim/world"
)

// readVotes returns the names of the registers with a stored state on a machine. voter is set if the machine takes
// part in votes.
func readVotes(t *testing.T, m *world.Machine) (votes map[string]bool, voter bool) {
	t.Helper()
	votes = map[string]bool{}
	err := m.Node.Tables().Store.ViewLocal(nil, func(r *replica.Reader) error {
		g, ok := migration.ReadGuard(r.Records())
		voter = ok && !g.Replacement && !g.Unverified
		prefix := []byte(keyspace.PaxosRegister)
		r.Records().Ascend(prefix, kv.PrefixEnd(prefix), func(k, _ []byte) bool {
			votes[string(k)] = true
			return true
		})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return votes, voter
}

// A layout change has completed the global tables, but not the partitions. Then a machine loses its store.
// The replacement store gets in sync with the old version first, whose voters are retired. Before it votes it
// must copy the registers, so that it knows the votes of the lost store.
func TestReplacementStoreCopiesVotes(t *testing.T) {
	w, c := spareWorld(t, 1)
	m := &bucketProbe{client: c, text: map[int]string{}}
	for i := range 32 {
		m.put(8*i, 1)
	}
	operator := w.Machines[1]
	lost := w.Machines[2]
	added := w.Machines[3]
	added.Node.Jobs().Find(repair.ResyncJob).Pause()
	if err := errors.Join(w.stage(operator, added, 1<<40), w.stage(operator, w.Machines[0], -1),
		w.apply(operator)); err != nil {
		t.Fatal(err)
	}
	w.mustRun(t, 30*time.Second)
	full, err := operator.Node.Cluster().GlobalView()
	if p := operator.Node.Cluster().Status().Change; err != nil || len(full.Live) != 1 || p == nil {
		t.Fatalf("the global tables are not through, or all is: %+v %s", full, w.DescribeMigration())
	}
	w.loseStoreAndRejoin(t, lost, operator)
	if _, voter := readVotes(t, lost); voter {
		t.Fatal("a store that was just lost votes")
	}
	votes := func() bool { _, voter := readVotes(t, lost); return voter }
	if err := w.Sched.RunUntil(3*time.Minute, votes); err != nil {
		t.Fatalf("never a voter again: %s", w.DescribeMigration())
	}
	has, _ := readVotes(t, lost)
	want, _ := readVotes(t, operator)
	for key := range want {
		if !has[key] {
			t.Errorf("the replacement store votes without register %.40q; it has %d of %d; %s", key,
				len(has), len(want), w.DescribeMigration())
		}
	}
	if len(want) == 0 {
		t.Error("no register has a state")
	}
}

// A node copies each partition only once, and a partition serves reads as soon as it is complete. Partitions
// therefore complete one by one while rows are still being copied.
func TestPartitionsCompleteIncrementally(t *testing.T) {
	w, c := spareWorld(t, 2)
	m := &bucketProbe{client: c, text: map[int]string{}}
	for i := range 200 {
		m.put(8*i+1, 1) // with its row
	}
	w.mustRun(t, 10*time.Second)
	operator, added := w.Machines[1], w.Machines[3]
	moves := added.Node.Jobs().Find(rebalance.JobName)
	moves.SetSpeedLimit(2000)
	if err := errors.Join(w.stage(operator, added, 1<<40), w.stage(operator, w.Machines[0], -1),
		w.apply(operator)); err != nil {
		t.Fatal(err)
	}
	var p migration.Progress
	came := func() bool {
		if now := operator.Node.Cluster().Status().Change; now != nil {
			p = *now
		}
		s := moves.State()
		return s.Total > 0 && s.Done == s.Total
	}
	if err := w.pollUntil(10*time.Minute, came); err != nil {
		t.Fatalf("%+v: %s", moves.State(), w.DescribeMigration())
	}
	t.Logf("%d of %d partitions are retired when the last rows come, after %v", p.Retired, p.Partitions, w.Env.Now())
	if p.Retired < p.Partitions/4 {
		t.Errorf("%d of %d partitions are retired when the last rows come", p.Retired, p.Partitions)
	}
}

// A layout change replaces two of three nodes. One of the new nodes still waits for blocks when the two old
// ones fail. The old set has no read quorum any more, but two nodes of the new set have all data. Reads must
// use the new set, and not wait for the straggler.
func TestReadsSkipStragglers(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: endless wait for stragglers") {
		w, c := spareWorld(t, 1, mutant)
		m := &bucketProbe{client: c, text: map[int]string{}}
		for i := range 40 {
			m.put(8*i, 1) // in a block
		}
		c.setConsistency("photos", table.ReadAfterWrite) // a monotonic read needs a quorum of the old set too
		stays := w.Machines[1]
		added := w.Machines[3]
		lags := w.Machines[5]
		lags.Node.Jobs().Find(repair.ResyncJob).Pause()
		if err := errors.Join(w.stage(stays, added, 1<<40), w.stage(stays, lags, 1<<40),
			w.stage(stays, w.Machines[0], -1), w.stage(stays, w.Machines[2], -1), w.apply(stays)); err != nil {
			t.Fatal(err)
		}
		w.mustRun(t, 3*time.Minute)
		if !isInSync(added) || isInSync(lags) {
			t.Fatal(w.DescribeMigration())
		}
		w.Crash(w.Machines[0])
		w.Crash(w.Machines[2])
		w.mustRun(t, 20*time.Second)
		c.at = 4
		for i := range 40 {
			m.get(8 * i)
		}
		if (len(m.wrong) > 0) != (mutant != "") {
			t.Errorf("mutant %q: %d of 40 reads failed: %.200s\n%s", mutant, len(m.wrong),
				fmt.Sprint(m.wrong), w.DescribeMigration())
		}
	}
}

// The proposer crashes after the voters have chosen its layout but before it notifies any node. The other
// nodes discover the layout on their own.
func TestChosenLayoutSurvivesProposerCrash(t *testing.T) {
	w, _ := spareWorld(t, 1)
	operator := w.Machines[1]
	added := w.Machines[3]
	others := []*world.Machine{w.Machines[0], w.Machines[2]}
	if err := w.stage(operator, added, 1<<40); err != nil {
		t.Fatal(err)
	}
	next := others[0].Node.Cluster().LayoutNumber() + 1
	accepted := func(m *world.Machine) (all bool) {
		err := m.Node.Tables().Store.ViewLocal(nil, func(r *replica.Reader) error {
			vote := r.Records().Get(fmt.Appendf(nil, keyspace.PaxosRegister+"layout/%d", next))
			all = len(vote) > layout.DefaultParams().Partitions // an accepted value, not only a promise
			return nil
		})
		return err == nil && all
	}
	w.Env.Go("apply", func() {
		_ = w.WithCluster(w.Env.Background(), operator, func(ctx context.Context, c *membership.Cluster) error {
			_, err := c.LayoutChanger().ApplyStaged(ctx)
			return err
		})
	})
	chosen := func() bool { return accepted(others[0]) && accepted(others[1]) }
	if err := w.Sched.RunUntil(time.Minute, chosen); err != nil {
		t.Fatal(err)
	}
	w.Crash(operator)
	w.mustRun(t, 5*time.Second)
	if n := others[0].Node.Cluster().LayoutNumber(); n == next {
		t.Fatal("another node already knows the layout")
	}
	w.mustSettle(t, next-1)
}
