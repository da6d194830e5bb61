package membership

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv/memkv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/netsim"
	simnet "granary/sim/net"
	"granary/sim/sched"
	"granary/sim/testtier"
)

// testCluster is a few machines, each of which runs only a Cluster and an endpoint.
type testCluster struct {
	t        *testing.T
	s        *sched.Sched
	net      *simnet.Net
	machines []*machine
	// decided has the registers, as if their voters were always reachable.
	decided map[string][]byte
	// stay keeps machines from doing their part in a migration.
	stay bool
	// commit is how long a commit of a store takes.
	commit time.Duration
	// level is the feature level of the program that machines boot.
	level FeatureLevel
	// rolledBack is called if a store is found to be rolled back.
	rolledBack func(error)
}

// Decide implements Consensus.
func (tc *testCluster) Decide(_ context.Context, key string, value []byte) ([]byte, error) {
	if tc.decided[key] == nil {
		tc.decided[key] = value
	}
	return tc.decided[key], nil
}

// ScanAccepted implements Consensus: every machine accepted what was decided.
func (tc *testCluster) ScanAccepted(prefix string, f func(string, []byte) bool) error {
	for _, key := range slices.Sorted(maps.Keys(tc.decided)) {
		if strings.HasPrefix(key, prefix) && !f(key, tc.decided[key]) {
			break
		}
	}
	return nil
}

// PollVoters implements Consensus.
func (tc *testCluster) PollVoters(_ context.Context, key string, _ layout.QuorumSet, _ migration.Plan) ([]byte, bool,
	error) {
	return tc.decided[key], true, nil
}

// follow does a machine's part in migrations at once, as if it had no data to move.
func (tc *testCluster) follow(ctx context.Context, m *machine, wake rt.Waiter) error {
	for {
		g, far := m.c.PendingMigration()
		var err error
		switch {
		case !far || tc.stay:
			err = wake.Park(ctx)
		case g.TransferRegisters:
			err = m.c.SetRegistersTransferred(ctx, g.Newest)
		default:
			err = m.c.SetSynced(ctx, g.Version)
		}
		if err != nil {
			return err
		}
	}
}

type machine struct {
	name  string
	zone  string
	id    rpc.Identity
	image *memkv.DiskImage
	label string // in MemberInfo.Name
	store []byte // store ID
	env   *sched.Env
	ep    *rpc.Endpoint
	c     *Cluster
}

// newTestCluster starts n machines that belong to no cluster, each in its own zone, 20 ms apart.
func newTestCluster(t *testing.T, seed uint64, n int, mutants ...string) *testCluster {
	t.Helper()
	testtier.SkipSlow(t, "TestConvergence", "TestApply", "TestConcurrentApplies", "TestFirstLayout",
		"TestRemovedNodeIsRejected")
	topology := netsim.UniformTopology("town", n, 1, netsim.Path{Delay: 10 * time.Millisecond}, netsim.Path{})
	model, err := netsim.NewModel(topology)
	if err != nil {
		t.Fatal(err)
	}
	w := &testCluster{
		t:          t,
		decided:    map[string][]byte{},
		rolledBack: func(error) {},
		level:      LevelMax,
		s: sched.New(sched.Options{
			Seed:          seed,
			Shuffle:       seed%2 == 1,
			YieldPerMille: int(seed%3) * 50,
			ClockStartMax: time.Hour,
			Mutants:       mutants,
		}),
	}
	t.Cleanup(w.s.Stop)
	if w.net, err = simnet.New(w.s, model, simnet.DefaultOptions()); err != nil {
		t.Fatal(err)
	}
	for i, node := range topology.Nodes {
		m := &machine{
			name:  node.Name,
			zone:  node.Zone,
			image: memkv.NewDiskImage(),
			label: "host-" + node.Name,
			store: []byte("store of " + node.Name),
		}
		m.id.Seed[0] = byte(i + 1)
		w.machines = append(w.machines, m)
		w.boot(m)
	}
	return w
}

func (tc *testCluster) boot(m *machine) {
	tc.t.Helper()
	m.env = tc.s.NewEnv(simnet.NodeIDOf(m.id), m.name)
	tr, err := tc.net.NewTransport(m.env, m.name, m.id)
	if err != nil {
		tc.t.Fatal(err)
	}
	env, booted := m.env, false
	env.Go("boot", func() {
		clock := hlc.New(env, 0, func(context.Context, hlc.Stamp) error { return nil })
		store := memkv.Open(env, m.image,
			memkv.Options{Latency: func(int, int64) time.Duration { return tc.commit }})
		c, err := Open(Config{
			Env:         env,
			Store:       store,
			Clock:       clock,
			Group:       rt.NewGroup(env, env.Background()),
			Identity:    m.id,
			StoreID:     m.store,
			Program:     BuildInfo{Level: tc.level},
			Self:        MemberInfo{Addr: tr.Addr(), Name: m.label},
			Incarnation: func() StoreIncarnation { return StoreIncarnation{Store: m.store, Boot: 1, Nonce: 1, Seq: 5} },
			OnRollback:  func(why error) { tc.rolledBack(why) },
		})
		if err != nil {
			tc.s.Fail(err)
			return
		}
		cfg := rpc.DefaultConfig()
		cfg.Clock = heard{clock}
		cfg.Feature = uint32(tc.level)
		m.c, m.ep = c, rpc.New(env, c.WrapTransport(tr), cfg)
		m.ep.SetHooks(c.RPCHooks())
		tr.Admit(c.AllowsConnection)
		wake := env.NewWaiter()
		c.OnChange(wake.Unpark)
		c.Start(m.ep, tc)
		m.ep.Start()
		env.Go("follow", func() { _ = tc.follow(env.Background(), m, wake) })
		booted = true
	})
	if err := tc.s.RunUntil(time.Second, func() bool { return booted }); err != nil {
		tc.t.Fatal(err)
	}
}

type heard struct{ *hlc.Clock }

func (h heard) Merge(s hlc.Stamp) { h.MergeBounded(s) }

// on runs f as a task of m and waits for it.
func (tc *testCluster) on(m *machine, f func(ctx context.Context, c *Cluster) error) error {
	tc.t.Helper()
	return tc.all([]*machine{m}, f)[0]
}

// all runs f on several machines at once, and waits for all of them.
func (tc *testCluster) all(ms []*machine, f func(ctx context.Context, c *Cluster) error) []error {
	tc.t.Helper()
	errs, left := make([]error, len(ms)), len(ms)
	for i, m := range ms {
		m.env.Go("test", func() { errs[i] = f(m.env.Background(), m.c); left-- })
	}
	if err := tc.s.RunUntil(10*time.Minute, func() bool { return left == 0 }); err != nil {
		tc.t.Fatal(err)
	}
	return errs
}

// must is like on, but f must not fail.
func (tc *testCluster) must(m *machine, f func(ctx context.Context, c *Cluster) error) {
	tc.t.Helper()
	if err := tc.on(m, f); err != nil {
		tc.t.Fatal(err)
	}
}

func (tc *testCluster) run(d time.Duration) {
	tc.t.Helper()
	if err := tc.s.Run(d); err != nil {
		tc.t.Fatal(err)
	}
}

// within runs until cond holds.
func (tc *testCluster) within(limit time.Duration, cond func() bool) {
	tc.t.Helper()
	if err := tc.s.RunUntil(limit, cond); err != nil {
		tc.t.Fatal(err)
	}
}

func (m *machine) role() layout.Role {
	return layout.Role{Zone: layout.ZoneName(m.zone), Capacity: 1 << 40}
}

func (m *machine) gateway() layout.Role { return layout.Role{Zone: layout.ZoneName(m.zone)} }

func (tc *testCluster) found(replicas, zones int) {
	tc.t.Helper()
	params := layout.DefaultParams()
	params.Replicas, params.MinZones = replicas, zones
	m := tc.machines[0]
	tc.must(m, func(ctx context.Context, c *Cluster) error { return c.Joiner().Bootstrap(ctx, params, m.role()) })
}

func (tc *testCluster) token(m *machine) (token JoinToken) {
	tc.t.Helper()
	tc.must(m, func(ctx context.Context, c *Cluster) (err error) {
		token, err = c.Inviter().NewJoinToken(ctx)
		return err
	})
	return token
}

// join adds machine m with a fresh token of machine 0.
func (tc *testCluster) join(m *machine, role layout.Role) {
	tc.t.Helper()
	token := tc.token(tc.machines[0])
	tc.must(m, func(ctx context.Context, c *Cluster) error { return c.Joiner().JoinWith(ctx, token, role) })
}

// form makes a cluster of n machines with n replicas, and waits for the layout.
func (tc *testCluster) form(n int) {
	tc.t.Helper()
	tc.found(n, 0)
	for _, m := range tc.machines[1:n] {
		tc.join(m, m.role())
	}
	tc.within(time.Minute, func() bool { return tc.agree(n) && tc.machines[0].c.LayoutNumber() > 0 })
}

// agree reports whether the first n machines have the same document, and no migration is going on.
func (tc *testCluster) agree(n int) bool {
	if doc := tc.machines[0].c.docs.doc; doc.Stable < doc.NewestNumber() && !tc.stay {
		return false
	}
	for _, m := range tc.machines[:n] {
		if m.c.docs.cache.digest != tc.machines[0].c.docs.cache.digest {
			return false
		}
	}
	return true
}

func (m *machine) String() string { return fmt.Sprintf("machine %s", m.name) }
