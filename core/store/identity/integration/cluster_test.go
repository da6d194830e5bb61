package integration

import (
	"context"
	"slices"
	"testing"
	"time"

	"granary/core/store/identity"
	"granary/netsim"
	"granary/sim/testtier"
	"granary/sim/world"
)

// testCluster is a cluster of three nodes, each in a zone of its own, 20 ms apart.
type testCluster struct {
	t *testing.T
	*world.World
}

func newTestCluster(t *testing.T, seed uint64, mutants ...string) *testCluster {
	t.Helper()
	testtier.SkipSlow(t, "TestTokens", "TestRotation", "TestKeysExpire")
	o := world.DefaultOptions(seed, netsim.UniformTopology("town", 3, 1, netsim.Path{Delay: 10 * time.Millisecond},
		netsim.Path{}))
	o.Sched.Shuffle, o.Sched.YieldPerMille = seed%2 == 1, int(seed%3)*50
	o.Sched.Mutants = slices.DeleteFunc(mutants, func(name string) bool { return name == "" })
	return formTestCluster(t, o)
}

func formTestCluster(t *testing.T, o world.Options) *testCluster {
	t.Helper()
	w, err := world.New(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Close)
	if err := w.FormCluster(); err != nil {
		t.Fatal(err)
	}
	return &testCluster{t, w}
}

// on runs f as a task of node i.
func (tc *testCluster) on(i int, f func(ctx context.Context, s *identity.Store) error) (err error) {
	tc.t.Helper()
	return tc.runOnNodes([]int{i}, f)[0]
}

// runOnNodes runs f on several nodes at once.
func (tc *testCluster) runOnNodes(nodes []int, f func(ctx context.Context, s *identity.Store) error) []error {
	tc.t.Helper()
	errs, left := make([]error, len(nodes)), len(nodes)
	for i, n := range nodes {
		m := tc.Machines[n]
		m.Env.Go("test", func() { errs[i] = f(m.Env.Background(), m.Node.Identities()); left-- })
	}
	if err := tc.Sched.RunUntil(10*time.Minute, func() bool { return left == 0 }); err != nil {
		tc.t.Fatal(err)
	}
	return errs
}

func (tc *testCluster) run(d time.Duration) {
	tc.t.Helper()
	if err := tc.Sched.Run(d); err != nil {
		tc.t.Fatal(err)
	}
}
