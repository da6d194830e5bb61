package migration

import (
	"errors"
	"testing"

	"granary/core/rt"
	"granary/sim/sched"
)

// TestSyncDoesNotImplyEarlierVersions checks that syncing with a version does not make a store in sync with
// earlier ones.
func TestSyncDoesNotImplyEarlierVersions(t *testing.T) {
	var s NodeProgress
	for _, tt := range []struct{ version, since uint64 }{
		{version: 3, since: 3},
		{version: 4, since: 3},
		{version: 5, since: 3},
		{version: 7, since: 7},
		{version: 8, since: 7},
	} {
		s = s.WithSynced(tt.version)
		if s.Since != tt.since || s.Synced != tt.version || s.holdsData(tt.since-1, 0) || !s.holdsData(tt.since, 0) ||
			!s.holdsData(tt.version, 0) || s.holdsData(tt.version+1, 0) {
			t.Errorf("in sync with version %d: %+v; want since %d", tt.version, s, tt.since)
		}
	}
	if first := (NodeProgress{Synced: 1}).WithSynced(2); !first.holdsData(1, 0) || !first.holdsData(2, 0) {
		t.Errorf("in sync from the beginning: %+v", first)
	}
	again := NodeProgress{Generation: 2, Store: []byte("b")}
	if j := s.Join(again); j.Since != 0 || j.Synced != 0 {
		t.Errorf("a new store is in sync with what the old one had: %+v", j)
	}
}

// TestGuardOfSteps checks that during a migration a store serves the partitions that it has copied and
// rejects requests with a read-fenced anchor. It ignores the step sent by a coordinator with a different
// layout.
func TestGuardOfSteps(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: in sync a step early") {
		env := sched.New(sched.Options{Seed: 1, Mutants: []string{mutant}}).NewEnv(rt.NodeID{1}, "replica")
		g := Guard{Newest: 2, Since: 1, Synced: 1, SyncedStep: 4, ReadFenceStep: 3}
		for _, tt := range []struct {
			plan         Plan
			open, inSync bool
		}{
			{plan: Plan{2, 2, 1, false}, open: true, inSync: true},
			{plan: Plan{2, 2, 4, false}, open: true, inSync: true},
			{plan: Plan{2, 2, 5, false}, open: true, inSync: mutant != ""},
			{plan: Plan{2, 2, 0, false}, open: true, inSync: false}, // the coordinator knows that the migration is over
			{plan: Plan{3, 2, 1, false}, open: true, inSync: false}, // a step of the next migration
			{plan: Plan{2, 1, 3, false}, open: false, inSync: true},
			{plan: Plan{2, 1, 4, false}, open: true, inSync: true},
			{plan: Plan{2, 1, 0, false}, open: false, inSync: true},
			{plan: Plan{1, 1, 0, false}, open: false, inSync: true}, // the coordinator does not know of the migration
			{plan: Plan{1, 1, 9, false}, open: false, inSync: true}, // a step of the migration before
		} {
			err := g.checkReadFence(tt.plan)
			if (err == nil) != tt.open || (err != nil && !errors.Is(err, ErrOldLayout)) {
				t.Errorf("%+v: open: %v", tt.plan, err)
			}
			if got := g.isInSync(env, tt.plan); got != tt.inSync {
				t.Errorf("mutant %q: %+v: in sync: %v", mutant, tt.plan, got)
			}
		}
		if g = (Guard{Newest: 2, Since: 1, Synced: 1}); g.checkReadFence(Plan{1, 1, 0, false}) != nil {
			t.Error("a request is refused without a read fence")
		}
	}
}

// TestPlanMin checks that a guard that rejects either of two plans also rejects their minimum.
func TestPlanMin(t *testing.T) {
	var plans []Plan
	for _, newest := range []uint64{1, 2} {
		for anchor := max(newest, 2) - 1; anchor <= newest; anchor++ {
			for step := range 4 {
				plans = append(plans, Plan{newest, anchor, step, false})
			}
		}
	}
	refuses := func(g Guard, p Plan) bool {
		return p.Newest < g.Newest || g.checkReadFence(p) != nil
	}
	for _, a := range plans {
		for _, b := range plans {
			for fenced := range 3 {
				g := Guard{Newest: 2, ReadFence: 1, ReadFenceStep: fenced}
				if (refuses(g, a) || refuses(g, b)) && !refuses(g, a.Min(b)) {
					t.Errorf("%+v and %+v: %+v is not refused by %+v", a, b, a.Min(b), g)
				}
			}
		}
	}
}
