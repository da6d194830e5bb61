package integration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/service/rebalance"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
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

func (w *testWorld) joinWithInitialRole(t *testing.T, m *world.Machine) {
	t.Helper()
	w.runAsClient(t, func(ctx context.Context) error { return w.JoinVia(ctx, m, w.Machines[0], w.InitialRole(m)) })
}

// One of two nodes is replaced and removed. The other is then restored to before that change, so the only voter that
// could confirm the new layout is gone. The node believes the newcomer, but only after it has waited for that voter.
func TestRestoredNodeOutlivesItsOnlyWitness(t *testing.T) {
	w := newUnjoinedMachines(t, 1, 3, membership.BuildInfo{Level: membership.LevelMax})
	first := w.Machines[0]
	replaced := w.Machines[1]
	newcomer := w.Machines[2]
	params := layout.DefaultParams()
	params.Replicas = 2
	if err := w.operateOnLayout(first, func(ctx context.Context, c *membership.Cluster) error {
		return c.Joiner().Bootstrap(ctx, params, w.InitialRole(first))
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
		return c.Remover().RemoveEmptyMember(ctx, replaced.ID)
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

// singleReplicaStories are ways in which a cluster changes that begins with node a and one replica. After "apply", no
// node copies before "advance", which runs until the first node is in sync with the new layout.
var singleReplicaStories = [][]string{
	{"join b", "drain a", "apply", "advance", "finish", "join c", "drain b", "apply", "advance", "finish"},
	{"join b", "apply", "advance", "finish", "drain b", "apply", "advance", "finish"},
	{"join b", "join c", "advance", "finish"}, // grows to three replicas
}

// storyRestore restores a node after some steps of a story, from a snapshot that it took after fewer or as many.
type storyRestore struct {
	steps         []string
	node          int
	snapshotAfter int
	isAlone       bool // the other nodes are down at first
}

// allStoryRestores returns every restore of a member from a snapshot that it took as a member.
func allStoryRestores() (all []storyRestore) {
	for _, story := range singleReplicaStories {
		for end, last := range story {
			steps := story[:end+1]
			if strings.HasPrefix(last, "drain") {
				continue
			}
			for node, name := range []string{"a", "b", "c"} {
				joined := slices.Index(steps, "join "+name) + 1
				if node > 0 && joined == 0 {
					continue
				}
				for after := joined; after <= len(steps); after++ {
					all = append(all, storyRestore{steps, node, after, false}, storyRestore{steps, node, after, true})
				}
			}
		}
	}
	return all
}

// Any node of a cluster that began with one replica is restored across joins and layout changes. The cluster must
// settle, keep every write that it acknowledges afterwards, and keep the earlier ones that still have a replica.
func TestRestoresAcrossSingleReplicaLayouts(t *testing.T) {
	all := allStoryRestores()
	order := rand.New(rand.NewPCG(1, 1)).Perm(len(all))
	for _, i := range order[:testtier.Repetitions(10, len(all))] {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Logf("%+v", all[i])
			all[i].run(t, uint64(i))
		})
	}
}

func (r storyRestore) run(t *testing.T, seed uint64) {
	w, m := newSingleNode(t, seed)
	restored := w.Machines[r.node]
	snapshot := restored.Backup()
	for i, step := range r.steps {
		w.playLayoutStep(t, step)
		if step != "advance" { // a write would let the migration end
			m.put(filledObjects+i, 0)
		}
		if i+1 == r.snapshotAfter {
			snapshot = restored.Backup()
		}
	}
	r.forgetLosableWrites(w, m)

	var members []int
	for i, machine := range w.Machines {
		if machine.Node.Cluster().LayoutNumber() == 0 {
			w.Destroy(machine)
			continue
		}
		members = append(members, i)
		if r.isAlone && machine != restored {
			w.Crash(machine)
		}
	}
	m.ok(w.RestoreSnapshot(restored, snapshot))

	// Writes may fail until the cluster has settled. Their keys are multiples of 8, so their content is in blocks.
	for round := 0; round < 6 || !w.LayoutSettled(); round++ {
		if round == 60 {
			t.Fatalf("not settled: %s", w.DescribeMigration())
		}
		for _, m.at = range members {
			machine, key := w.Machines[m.at], 8*(100+3*round+m.at)
			if machine.Down() {
				if round == 4 {
					w.BootIfDown(machine)
				}
				continue
			}
			machine.Node.Jobs().Find(rebalance.JobName).Resume()
			if m.do("PUT", m.path(key), content(padding)).Code == 200 {
				m.text[key] = ""
			}
		}
		w.mustRun(t, 5*time.Second)
	}

	w.mustRun(t, 10*time.Second)
	for _, m.at = range members {
		m.put(1, 1)
		for _, key := range slices.Sorted(maps.Keys(m.text)) {
			m.get(key)
		}
	}
}

// forgetLosableWrites removes from the probe the objects whose only replica may be the store that is about to be lost.
func (r storyRestore) forgetLosableWrites(w *testWorld, m *bucketProbe) {
	restored := w.Machines[r.node]
	layouts := w.Machines[0].Node.Cluster().Layouts()
	isSoleReplica := func(v *layout.Version) bool { return v.Params.Replicas == 1 && v.IsStorageNode(restored.ID) }
	if !isSoleReplica(layouts.Layout) && (!layouts.Migrating() || !isSoleReplica(layouts.Before)) {
		return
	}

	// A snapshot lacks even older objects if their partitions have moved to the node since.
	mayHaveGained := r.node > 0 || slices.Contains(r.steps, "drain b")
	maps.DeleteFunc(m.text, func(key int, _ string) bool {
		return mayHaveGained || key >= filledObjects+r.snapshotAfter
	})
}

func (w *testWorld) playLayoutStep(t *testing.T, step string) {
	t.Helper()
	verb, name, _ := strings.Cut(step, " ")
	first := w.Machines[0]
	for _, m := range w.Machines {
		if copying := m.Node.Jobs().Find(rebalance.JobName); verb == "advance" || verb == "finish" {
			copying.Resume()
		} else {
			copying.Pause()
		}
	}

	var err error
	switch number := first.Node.Cluster().LayoutNumber(); verb {
	case "join":
		w.joinWithInitialRole(t, w.Machines[name[0]-'a'])
		w.mustRun(t, 10*time.Second)
	case "drain":
		err = w.stage(first, w.Machines[name[0]-'a'], -1)
	case "apply":
		err = w.apply(first)
		w.mustRun(t, time.Second)
	case "advance":
		err = w.Sched.RunUntil(time.Minute, func() bool {
			return slices.ContainsFunc(w.Machines, func(m *world.Machine) bool {
				return m.Node.Cluster().Routing().Node(m.ID).Synced == number
			})
		})
	case "finish":
		w.mustRun(t, 10*time.Second)
	}
	if err != nil {
		t.Fatalf("%s: %v", step, err)
	}
}
