package integration

import (
	"context"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/store/table/repair"
	"granary/netsim"
	"granary/sim/testtier"
	"granary/sim/world"
)

// newUnjoinedMachines returns machines in as many zones, which run a program and are in no cluster.
func newUnjoinedMachines(t *testing.T, seed uint64, machines int, p membership.BuildInfo,
	mutants ...string) *testWorld {
	t.Helper()
	testtier.SkipSlow(t)
	opts := world.DefaultOptions(seed,
		netsim.UniformTopology("sites", machines, 1, netsim.Path{Delay: 10 * time.Millisecond}, netsim.Path{}))
	opts.Sched.Mutants = mutants
	w, err := newWorld(opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Close)
	for _, m := range w.Machines {
		m.Program = p
	}
	w.mustRun(t, time.Second)
	return w
}

const filledObjects = 16

// newPopulatedBucket returns the client of a new bucket with some objects. The test fails if it sees anything wrong.
func newPopulatedBucket(t *testing.T, w *testWorld) *bucketProbe {
	t.Helper()
	key, err := w.MakeBucket("photos")
	m := &bucketProbe{client: &client{t: t, w: w, key: key}, text: map[int]string{}}
	m.ok(err)
	for i := range filledObjects {
		m.put(i, 0)
	}
	t.Cleanup(func() {
		for _, what := range m.wrong {
			t.Error(what)
		}
	})
	return m
}

func (bp *bucketProbe) getAll() {
	for i := range filledObjects {
		bp.get(i)
	}
}

// hasWarning reports whether the status of a machine has a warning with a text.
func hasWarning(t *testing.T, w *testWorld, at int, text string) bool {
	t.Helper()
	var s statusapi.Status
	sendAdminRequest(t, w, at, "GET", "/v1/status", "", &s)
	return strings.Contains(s.Warnings.String(), text)
}

// newSingleNode returns three machines, the first of which is a cluster of its own with some objects.
func newSingleNode(t *testing.T, seed uint64, mutants ...string) (*testWorld, *bucketProbe) {
	t.Helper()
	w := newUnjoinedMachines(t, seed, 3, membership.BuildInfo{Level: membership.LevelMax}, mutants...)
	first, params := w.Machines[0], layout.DefaultParams()
	params.Replicas = 1
	w.runAsClient(t, func(ctx context.Context) error {
		return w.WithCluster(ctx, first, func(ctx context.Context, c *membership.Cluster) error {
			return c.Joiner().Bootstrap(ctx, params, w.InitialRole(first))
		})
	})
	w.mustRun(t, 5*time.Second)
	return w, newPopulatedBucket(t, w)
}

// growToThreeNodes lets a store of one node with objects take two more, the last one with a capacity.
func growToThreeNodes(t *testing.T, seed, capacity uint64) (*testWorld, *bucketProbe) {
	t.Helper()
	w, m := newSingleNode(t, seed)
	for i, want := range []string{"two more nodes", "one more node"} {
		if w.mustRun(t, 5*time.Second); !hasWarning(t, w, i, want) {
			t.Errorf("the status does not ask for %s", want)
		}
		role := w.InitialRole(w.Machines[i+1])
		if i == 1 {
			role.Capacity = capacity
		}
		via := w.Machines[i*int(seed%2)]
		w.runAsClient(t, func(ctx context.Context) error { return w.JoinVia(ctx, w.Machines[i+1], via, role) })
	}
	return w, m
}

// A single-node cluster grows to three replicas after two more nodes join, under client load and despite a
// node crash. Once the status stops warning, the first node can be lost.
func TestSingleNodeGrowsToThreeReplicas(t *testing.T) {
	for seed := range uint64(6) {
		w, m := growToThreeNodes(t, seed, 1<<40)
		if seed >= 3 {
			m.ok(w.Sched.RunUntil(time.Minute, func() bool {
				return w.Machines[0].Node.Cluster().LayoutNumber() > 1
			}))
			w.Crash(w.Machines[seed%3])
			w.mustRun(t, time.Second)
			w.BootIfDown(w.Machines[seed%3])
			w.mustRun(t, 10*time.Second)
		}
		for n := 0; hasWarning(t, w, 1, "only one replica"); n++ {
			m.at = n % 2
			m.put(n%4, n+1)
			m.get(n % filledObjects)
			if w.mustRun(t, 50*time.Millisecond); n > 1000 {
				t.Fatalf("seed %d: still one copy: %s", seed, w.DescribeMigration())
			}
		}
		w.Crash(w.Machines[0])
		w.mustRun(t, 5*time.Second)
		m.at = 2
		m.put(1, 9999)
		m.getAll()
	}
}

// Encrypted data moves to nodes without encryption only after an operator confirms it.
func TestGrowthToUnencryptedNodesNeedsConfirmation(t *testing.T) {
	w := newUnjoinedMachines(t, 1, 3, membership.BuildInfo{Level: membership.LevelMax})
	first, params := w.Machines[0], layout.DefaultParams()
	first.Encrypted, params.Replicas = true, 1
	w.Crash(first)
	w.BootIfDown(first)
	w.mustRun(t, time.Second)
	w.runAsClient(t, func(ctx context.Context) error {
		return w.WithCluster(ctx, first, func(ctx context.Context, c *membership.Cluster) error {
			return c.Joiner().Bootstrap(ctx, params, w.InitialRole(first))
		})
	})
	for _, m := range w.Machines[1:] {
		w.mustRun(t, 5*time.Second)
		w.runAsClient(t, func(ctx context.Context) error { return w.JoinVia(ctx, m, first, w.InitialRole(m)) })
	}
	if w.mustRun(t, time.Minute); !first.Node.Cluster().Encrypted() || !hasWarning(t, w, 0, "has no key") {
		t.Errorf("the data has moved, or the status does not say what to do: %s", w.DescribeMigration())
	}
	var s statusapi.Status
	if sendAdminRequest(t, w, 2, "GET", "/v1/status", "", &s); !s.Cluster.KeyMissing {
		t.Error("the node that has joined does not know that it lacks a key")
	}
	sendAdminRequest(t, w, 0, "POST", "/v1/layout/params", `{"replicas":3}`, nil)
	for _, c := range []struct {
		body   string
		status int
	}{
		{body: "{}", status: 409},
		{body: `{"confirm":["unencrypted_node"]}`, status: 200},
	} {
		if status, text := sendAdminRequest(t, w, 0, "POST", "/v1/layout/apply", c.body, nil); status != c.status {
			t.Errorf("apply %s: %d %s", c.body, status, text)
		}
	}
}

func TestNoGrowthWithoutCapacity(t *testing.T) {
	w, m := growToThreeNodes(t, 1, padding)
	if w.mustRun(t, time.Minute); !hasWarning(t, w, 0, "if they have space") {
		t.Errorf("a node got more than its capacity: %s", w.DescribeMigration())
	}
	m.ok(w.stage(w.Machines[0], w.Machines[2], 1<<30))
	w.mustSettle(t, 1)
}

// The first node is restored from a snapshot that it took before the cluster grew. Its read fence, which alone retired
// the first layout, is lost with its store. It must still copy from the other nodes, and not from its own old set.
func TestFirstNodeIsRestoredToBeforeGrowth(t *testing.T) { testFirstNodeIsRestored(t, false) }

// A snapshot from the start of the growth has both layouts. The node must not take itself for the source of the second
// before it has heard from the others.
func TestFirstNodeIsRestoredToStartOfGrowth(t *testing.T) { testFirstNodeIsRestored(t, true) }

func testFirstNodeIsRestored(t *testing.T, isSnapshotDuringGrowth bool) {
	w, m := newSingleNode(t, 1)
	first, second := w.Machines[0], w.Machines[1]
	join := func(joining *world.Machine) {
		w.runAsClient(t, func(ctx context.Context) error {
			return w.JoinVia(ctx, joining, first, w.InitialRole(joining))
		})
	}
	hasGrown := func() bool { return first.Node.Cluster().LayoutNumber() > 1 && w.LayoutSettled() }

	join(second)
	w.mustRun(t, 5*time.Second)
	snapshot := first.Backup()
	join(w.Machines[2])
	if isSnapshotDuringGrowth {
		m.ok(w.Sched.RunUntil(time.Minute, func() bool { return first.Node.Cluster().Layouts().Migrating() }))
		snapshot = first.Backup()
	}
	m.ok(w.Sched.RunUntil(time.Minute, hasGrown))
	m.put(filledObjects, 0)
	w.mustRun(t, time.Second)

	m.ok(w.RestoreSnapshot(first, snapshot))
	for _, machine := range w.Machines {
		machine.Node.Jobs().Find(repair.AntiEntropyJob).Pause()
	}
	m.ok(w.Sched.RunUntil(2*time.Minute, hasGrown))
	if got, want := first.CountBucketRowsForTest(), second.CountBucketRowsForTest(); got != want {
		t.Errorf("the restored node is in sync with %d of %d rows", got, want)
	}
}
