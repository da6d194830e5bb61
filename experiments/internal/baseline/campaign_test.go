package baseline

import (
	"context"
	"slices"
	"testing"
	"time"

	"granary/experiments/internal/baseline/fourround"
	"granary/experiments/internal/baseline/lockstore"
	"granary/experiments/internal/baseline/raftlog"
	"granary/sim/check"
	"granary/sim/sched"
	"granary/sim/testbed"
	"granary/sim/testtier"
)

var stores = []struct {
	name string
	open testbed.OpenFunc
}{
	{name: "raftlog", open: raftlog.Options{}.Open},
	{name: "raftlog with leases", open: raftlog.Options{Reads: raftlog.LeaseReads}.Open},
	{name: "lockstore", open: lockstore.Open},
	{name: "fourround", open: fourround.Open},
}

func campaignFor(open testbed.OpenFunc) testbed.Campaign {
	return testbed.Campaign{Open: open, Workload: testbed.Workload{Keys: 3, DeletePercent: 10}}
}

// TestLinearizable runs each baseline under all faults that destroy no data, once also with values that are too
// large to be sent with their rows.
func TestLinearizable(t *testing.T) {
	testtier.SkipSlow(t)
	for _, s := range stores {
		c := campaignFor(s.open)
		answered := 0
		all := 0
		results := slices.Collect(c.Results(1, 8))
		c.Workload.ValueSize = 40 << 10
		for _, r := range append(results, c.Run(c.DrawPlan(11))) {
			if r.Failed() || r.Undecided > 0 {
				t.Log(check.SavePictures(r.Violations...))
				t.Errorf("%s: %v", s.name, r)
			}
			answered, all = answered+r.History.CountOutcome(check.OK), all+len(r.History.Ops)
		}
		if 2*answered < all || answered == all {
			t.Errorf("%s: %d of %d requests succeeded, want most but not all", s.name, answered, all)
		}
	}
}

func TestLocalReadsAreStale(t *testing.T) {
	r := campaignFor(raftlog.Options{Reads: raftlog.LocalReads}.Open).Search(1, 20)
	if r == nil || r.Err != nil || r.Violations[0].Kind != check.NotLinearizable {
		t.Errorf("got %v, want a violation", r)
	}
}

func TestSeedReproducesRun(t *testing.T) {
	for _, s := range stores {
		c := campaignFor(s.open)
		if a, b := c.Run(c.DrawPlan(7)), c.Run(c.DrawPlan(7)); a.Hash != b.Hash {
			t.Errorf("%s: two runs of a seed differ", s.name)
		}
	}
}

func TestListingFollowsWrites(t *testing.T) {
	for _, s := range stores {
		c, err := testbed.NewCluster(testbed.Config{}, s.open)
		if err != nil {
			t.Fatal(err)
		}
		var keys []string
		err = c.Do(time.Hour, func(context.Context) error {
			c.Put("a1", "z", 1)
			c.Put("b1", "deleted", 2)
			c.Put("c1", "a", 3)
			c.Delete("a1", "deleted")
			return c.RunOn("b1", time.Minute, func(ctx context.Context, s testbed.Store) (err error) {
				keys, err = s.(lister).List(ctx)
				return err
			})
		})
		if c.Close(); err != nil || !slices.Equal(keys, []string{"a", "z"}) {
			t.Errorf("%s lists %q, %v", s.name, keys, err)
		}
	}
}

func TestMutantsAreCaught(t *testing.T) {
	if !sched.MutantsBuilt {
		t.Skip("needs the build of sim/cmd/mutants")
	}
	for _, m := range []struct {
		open testbed.OpenFunc
		name string
	}{
		{open: fourround.Open, name: "replica/own counter"},
		{open: fourround.Open, name: "replica/read of one"},
		{open: lockstore.Open, name: "lockstore/write without lock"},
		{open: lockstore.Open, name: "replica/read of one"},
		{open: raftlog.Options{}.Open, name: "raftlog/apply twice"},
	} {
		c := campaignFor(m.open)
		c.Mutants = []string{m.name}
		if r := c.Search(1, 500); r == nil || r.Err != nil || r.Violations[0].Kind != check.NotLinearizable {
			t.Errorf("mutant %q was not caught: %v", m.name, r)
		} else {
			t.Logf("seed %d catches %q", r.Plan.Seed, m.name)
		}
	}
}
