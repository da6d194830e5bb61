package world

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/service/rebalance"
	"granary/sim/sched"
)

// onlyNodeRestore is a layout change of a single node, which is then restored from a snapshot that predates the change.
type onlyNodeRestore struct {
	grows           bool // to three replicas; otherwise the node is drained to a second one
	predatesJoin    bool // the snapshot does not know the other nodes
	duringMigration bool
}

// The only storage node is restored to before a layout change, while the other nodes are down. It must serve nothing
// until they are back, and must then follow the layout that its lost store has chosen.
func TestOnlyNodeIsRestoredToEarlierLayout(t *testing.T) {
	for _, c := range []struct {
		restore onlyNodeRestore
		mutant  string
	}{
		{onlyNodeRestore{}, "migration: a restored only node serves before it has heard the members"},
		{onlyNodeRestore{duringMigration: true}, "membership: the only voter waits for witnesses"},
		{onlyNodeRestore{predatesJoin: true}, "membership: the only voter waits for witnesses"},
		{onlyNodeRestore{predatesJoin: true, grows: true}, "membership: a restore forgets the later members"},
	} {
		for _, mutant := range sched.MutantsToTest(c.mutant) {
			if err := c.restore.run(t, mutant); (err != nil) != (mutant != "") {
				t.Errorf("%+v, mutant %q: %v", c.restore, mutant, err)
			}
		}
	}
}

func (r onlyNodeRestore) run(t *testing.T, mutant string) error {
	w, m := newSingleNode(t, 1, mutant)
	first, others := w.Machines[0], w.Machines[1:]
	if !r.grows {
		w.Destroy(others[1])
		others = others[:1]
	}

	snapshot := first.Backup()
	for _, joining := range others {
		w.joinWithInitialRole(t, joining)
	}
	if !r.predatesJoin {
		snapshot = first.Backup()
	}
	if r.duringMigration {
		others[0].Node.Jobs().Find(rebalance.JobName).Pause()
	}
	if !r.grows {
		m.ok(errors.Join(w.stage(first, first, -1), w.apply(first)))
	}
	if !r.duringMigration {
		w.mustSettle(t, 1)
	}
	m.put(1, 1)
	w.mustRun(t, time.Second)

	for _, other := range others {
		w.Crash(other)
	}
	m.ok(w.RestoreSnapshot(first, snapshot))
	w.mustRun(t, time.Minute)
	read, write := m.do("GET", m.path(1), nil), m.do("PUT", "/photos/unheard", []byte("lost"))
	if read.Code != 503 || write.Code != 503 {
		return fmt.Errorf("on its own, the node answers a read with %d and a write with %d", read.Code, write.Code)
	}
	if !hasWarning(t, w, 0, others[0].Name) {
		t.Errorf("%+v: the status does not name the node that it waits for", r)
	}

	for _, other := range others {
		w.BootIfDown(other)
	}
	w.mustRun(t, time.Second)
	others[0].Node.Jobs().Find(rebalance.JobName).Resume()
	if w.Sched.RunUntil(time.Minute, w.LayoutSettled) != nil {
		return fmt.Errorf("not settled: %s", w.DescribeMigration())
	}
	w.mustRun(t, 5*time.Second)
	m.put(2, 1)
	for m.at = range 2 {
		m.getAll()
	}
	if isPaused := hasWarning(t, w, 0, "are paused"); isPaused != r.duringMigration {
		t.Errorf("%+v: the jobs are paused as after a loss of writes: %v", r, isPaused)
	}
	return nil
}

func (w *World) joinWithInitialRole(t *testing.T, m *Machine) {
	t.Helper()
	w.runAsClient(t, func(ctx context.Context) error { return w.joinVia(ctx, m, w.Machines[0], w.initialRole(m)) })
}

// One of two nodes is replaced and removed. The other is then restored to before that change, so the only voter that
// could confirm the new layout is gone. The node believes the newcomer, but only after it has waited for that voter.
func TestRestoredNodeOutlivesItsOnlyWitness(t *testing.T) {
	w := newUnjoinedMachines(t, 1, 3, membership.BuildInfo{Level: membership.LevelMax})
	first, replaced, newcomer := w.Machines[0], w.Machines[1], w.Machines[2]
	params := layout.DefaultParams()
	params.Replicas = 2
	if err := w.operateOnLayout(first, func(ctx context.Context, c *membership.Cluster) error {
		return c.Bootstrap(ctx, params, w.initialRole(first))
	}); err != nil {
		t.Fatal(err)
	}
	w.joinWithInitialRole(t, replaced)
	w.mustRun(t, 5*time.Second)
	m := newPopulatedBucket(t, w)

	snapshot := first.Backup()
	w.joinWithInitialRole(t, newcomer)
	m.ok(errors.Join(w.stage(first, replaced, -1), w.apply(first)))
	w.mustSettle(t, 1)
	m.put(1, 1)
	m.ok(w.operateOnLayout(first, func(ctx context.Context, c *membership.Cluster) error {
		return c.RemoveEmptyMember(ctx, replaced.ID)
	}))
	w.Destroy(replaced)

	m.ok(w.RestoreSnapshot(first, snapshot))
	w.mustRun(t, time.Minute)
	if first.Node.Cluster().LayoutNumber() > 1 {
		t.Error("the node has believed a single member while its witness might only be restarting")
	}
	m.ok(w.Sched.RunUntil(3*time.Minute, w.LayoutSettled))
	w.mustRun(t, 5*time.Second)
	if slices.Contains(first.Node.Cluster().MemberIDs(), replaced.ID) {
		t.Error("the node has not learned of the removal")
	}
	m.put(2, 1)
	m.getAll()
}
