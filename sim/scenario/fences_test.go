package scenario

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/store/block"
	"granary/core/store/table/repair"
	"granary/sim/check"
	"granary/sim/internal/enumerate"
	"granary/sim/machine"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

// script plays steps that the text of a scenario cannot express, on a live object with three replicas.
type script struct {
	*run
	ctx        context.Context
	a, b, c, d *world.Machine
}

// playScript runs steps in place of those of a scenario, and then the usual checks.
func playScript(t *testing.T, mutants []string, steps func(script)) enumerate.Result {
	t.Helper()
	testtier.SkipSlow(t)
	r := &run{
		Setup:  Setup{Replicas: 3, Subject: Object, State: Live},
		events: check.EventLog{},
		images: map[*world.Machine]machine.Backup{},
	}
	r.Scenario.Steps = []enumerate.Step{{Action: "script"}}
	w, err := world.New(r.worldOptions(Options{Mutants: mutants}))
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()

	r.w, r.noise = w, noise{sched: w.Sched, rand: rand.New(rand.NewPCG(0, 0))}
	r.player = enumerate.NewPlayer(w.Cluster, r.Scenario.Steps, func(ctx context.Context, _ string) {
		steps(script{r, ctx, w.Machines[0], w.Machines[1], w.Machines[2], w.Machines[3]})
	})
	r.Err = r.runPhases()
	return r.Result
}

func (s script) do(actions ...string) {
	for _, action := range actions {
		perform, err := s.parseAction(action)
		if err != nil {
			s.w.Sched.Fail(fmt.Errorf("step %q: %w", action, err))
			return
		}
		perform(s.ctx)
	}
}

// resizeThrough has one particular node apply a layout in which m has the given capacity.
func (s script) resizeThrough(operator, m *world.Machine, capacity uint64) {
	s.w.Sched.Fail(s.w.WithCluster(s.ctx, operator, func(ctx context.Context, c *membership.Cluster) error {
		role := layout.Role{Node: m.ID, Zone: layout.ZoneName(m.Zone), Capacity: capacity}
		if err := c.LayoutChanger().StageRole(ctx, role); err != nil {
			return err
		}
		_, err := c.LayoutChanger().ApplyStaged(ctx)
		return err
	}))
}

// awaitCopy waits until a machine has all data of the newest layout that it knows, or for half a minute.
func (s script) awaitCopy(m *world.Machine) bool {
	return s.await(s.ctx, 30*time.Second, 100*time.Millisecond, func() bool {
		work, _ := m.Node.Cluster().PendingMigration()
		return len(s.rejoining) == 0 && !work.Sync
	})
}

// expectViolation requires that a run fails in the given way with a mutant, and passes without one.
func expectViolation(t *testing.T, mutant string, result enumerate.Result, want check.ViolationKind) {
	t.Helper()
	if (mutant == "" && result.Failed()) || (mutant != "" && !hasViolation(result, want)) {
		t.Errorf("mutant %q: violations %v, error %v", mutant, result.Violations, result.Err)
	}
}

// Other nodes have copied a store, which is then lost. Its replacement joins through a member that has missed the new
// layout. It must not help that member to acknowledge writes that bypass the new replicas.
func TestReplacementKeepsWriteFence(t *testing.T) {
	// Either rule alone saves this run, because one of the replacement's sources knows the layout.
	unannounced := sched.MutantsToTest("migration: a replacement copies unannounced")[0]
	for _, mutant := range sched.MutantsToTest("migration: a replacement forgets the write fence") {
		result := playScript(t, []string{mutant, unannounced}, func(s script) {
			s.do("isolate a", "lose 100% of requests of rebalance.slot b>acd")
			s.resizeThrough(s.c, s.a, 0)
			s.awaitCopy(s.c)
			s.awaitCopy(s.d)

			s.do("calm")
			s.do("lose 100% of requests of cluster.gossip ab>cd", "lose 100% of requests of cluster.gossip cd>ab")
			s.w.Net.Model().HealAllCuts()
			s.do("wipe b")
			s.awaitCopy(s.b)

			// After two minutes, c and d finish the migration without b.
			s.do("isolate ab", "put a", "wait 3m", "get d", "get c")
		})
		expectViolation(t, mutant, result, check.Stale)
	}
}

// releaseReference sends an unvoted write through a machine, and reports whether it was acknowledged.
func (s script) releaseReference(m *world.Machine) bool {
	return s.w.WithCluster(s.ctx, m, func(ctx context.Context, _ *membership.Cluster) error {
		return m.Node.Blocks().DeleteReferences(ctx, []block.RefID{{Owner: block.Owner{1}}})
	}) == nil
}

// Unvoted writes count a store that is not in sync, so a replacement needs its write fence from the start.
func TestReplacementAdmitsNoOutdatedWrite(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: a replacement admits writes at once") {
		result := playScript(t, []string{mutant}, func(s script) {
			s.do("isolate a")
			s.resizeThrough(s.c, s.a, 0)
			s.awaitCopy(s.c)
			s.awaitCopy(s.d)

			s.do("crash b")
			s.w.Net.Model().HealAllCuts()
			s.do("isolate ab", "wipe b", "wait 10s")
			if len(s.rejoining) > 0 || s.b.Node.Cluster().LayoutNumber() != 1 {
				t.Error("the replacement has not joined with the old layout")
			}
			for _, step := range []string{"wait 1s", "restart b"} {
				s.do(step)
				if acknowledged := s.releaseReference(s.a); acknowledged != (mutant != "") {
					t.Errorf("mutant %q, %s: a write has bypassed the new replicas: %v", mutant, step, acknowledged)
				}
			}
		})
		if mutant == "" && result.Failed() {
			t.Errorf("violations %v, error %v", result.Violations, result.Err)
		}
	}
}

// Once a replacement has its write fence, it counts for unvoted writes while another replica is offline.
func TestRecoveredWriteFenceSurvivesRestart(t *testing.T) {
	result := playScript(t, nil, func(s script) {
		s.do("wipe b", "wait 2s", "isolate ab", "restart b")
		if work, _ := s.b.Node.Cluster().PendingMigration(); !work.Lost {
			t.Error("the replacement is in sync already")
		}
		if !s.releaseReference(s.a) {
			t.Error("the replacement refuses writes")
		}
	})
	expectViolation(t, "", result, check.Stale)
}

// The read fence of a lost store has reached a single node, which is down while the replacement gets in sync with the
// old layout. That node must not count the fence later, because the replacement serves the old set without it.
func TestReadFenceEndsWithItsStore(t *testing.T) {
	for mutant, losesGossip := range map[string]bool{
		"migration: a lost store's read fence counts": false,
		"migration: a replacement copies unannounced": true,
	} {
		mutant = sched.MutantsToTest(mutant)[0]
		result := playScript(t, []string{mutant}, func(s script) {
			// d takes the partitions of a. It copies c and then b, which raises its fence while bd is split from ac.
			s.w.Sched.Fail(errors.Join(s.w.Net.Model().Cut("d", "a"), s.w.Net.Model().Cut("d", "b")))
			s.resizeThrough(s.c, s.a, spareCapacity>>10)
			s.do("wait 20s")
			s.w.Net.Model().HealAllCuts()
			s.isolate(s.ctx, []*world.Machine{s.b, s.d})
			s.awaitCopy(s.d)
			s.do("wait 2s")

			s.w.Crash(s.d)
			s.w.Net.Model().HealAllCuts()
			if losesGossip {
				s.do("lose 100% of requests of cluster.gossip ab>c", "lose 100% of requests of cluster.gossip c>ab")
			}
			s.do("wipe b")
			if inSync := s.awaitCopy(s.b); !inSync && !losesGossip {
				t.Error("the replacement did not get in sync")
			}

			s.do("wait 5s", "isolate ab")
			s.w.BootIfDown(s.d)
			s.do("wait 30s", "put d", "wait 1s", "get a", "get b", "wait 15s")
		})
		expectViolation(t, mutant, result, check.Stale)
	}
}

// A write has the answer of a store that is then lost, and reaches a second replica only later. The replacement must
// not copy before that.
func TestReplacementWaitsForWritesInProgress(t *testing.T) {
	const text = "replicas=3 subject=object state=live; hold at request 1 of table.write a>a; " +
		"drop at request 1 of table.write a>c; put a; wipe b; wait 2s; " +
		"lose 100% of requests of table. a>bc; lose 100% of requests of table. bc>a; release; wait 100ms; get c"
	for _, mutant := range sched.MutantsToTest("migration: a replacement copies at once") {
		expectViolation(t, mutant, play(t, Options{Mutants: []string{mutant}}, text), check.Stale)
	}
}

// The copies that brought a replacement in sync do not count for the next layout, since their sources have accepted
// further writes.
func TestCopiesAreRepeatedForNextLayout(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: copies outlive their write fence") {
		result := playScript(t, []string{mutant}, func(s script) {
			s.do("wipe b")
			s.awaitCopy(s.b)
			s.do("wait purge")

			for _, m := range s.w.Machines {
				m.Node.Jobs().Find(repair.AntiEntropyJob).Pause()
				defer m.Node.Jobs().Find(repair.AntiEntropyJob).Resume()
			}
			s.do("lose 100% of requests of table.write,table.offer acd>b", "delete a")
			s.resizeThrough(s.b, s.a, 0)
			s.awaitCopy(s.b)
			if missed := s.hasNoTombstones(s.b); missed != (mutant != "") {
				t.Errorf("mutant %q: in sync without an acknowledged deletion: %v", mutant, missed)
			}
		})
		if mutant == "" && result.Failed() {
			t.Errorf("violations %v, error %v", result.Violations, result.Err)
		}
	}
}

// A node is gaining a partition, but has not heard of the layout. It must not count for a write and then drop the row,
// because it later counts itself as one of its sources.
func TestGainingNodeDropsNoWrite(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: a write is stored under an unknown layout") {
		result := playScript(t, []string{mutant}, func(s script) {
			s.do("lose 100% of requests of cluster.gossip abc>d", "lose 100% of requests of cluster.gossip d>abc")
			s.resizeThrough(s.b, s.a, 0)
			s.do("wait 5s")

			// c misses the write. After its restart, d looks for rows that belong to other nodes.
			s.do("lose 100% of requests of table. ab>c", "lose 100% of requests of table. c>ab", "put a")
			s.restart(s.ctx, []*world.Machine{s.d})

			// The migration ends without d, which then copies c alone.
			s.isolate(s.ctx, []*world.Machine{s.d})
			s.do("wait 150s", "crash b", "calm")
			s.w.Net.Model().HealAllCuts()
			s.do("wait 10s")
			s.awaitCopy(s.d)
			s.do("get d")
		})
		expectViolation(t, mutant, result, check.Stale)
	}
}
