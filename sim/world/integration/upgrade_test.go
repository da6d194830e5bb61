package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/node"
	"granary/core/service/diagnosis"
	"granary/core/service/warning"
	"granary/core/store/bucket"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

var (
	oldProgram = membership.BuildInfo{Version: "old", Level: membership.LevelMax}
	newProgram = membership.BuildInfo{Version: "new", Level: membership.LevelMax + 1}
)

// install restarts a machine with a program, while the client works through another one.
func (bp *bucketProbe) install(i int, p membership.BuildInfo) {
	w, machine := bp.w, bp.w.Machines[i]
	w.Kill(machine)
	w.mustRun(bp.t, time.Second)
	bp.at = (i + 1) % len(w.Machines)
	bp.put(0, int(w.Sched.Now()))
	machine.Program = p
	w.BootIfDown(machine)
	w.mustRun(bp.t, 10*time.Second)
	bp.getAll()
}

// Nodes are upgraded in random order, and one is temporarily downgraded, without any request failing. The
// feature level rises only once all nodes run the new version and respond. After that the old version can
// neither start nor join.
func TestRollingUpgrade(t *testing.T) {
	for seed := range uint64(3) {
		w := newUnjoinedMachines(t, seed, 4, oldProgram)
		if err := w.FormCluster(); err != nil {
			t.Fatal(err)
		}
		m, order := newPopulatedBucket(t, w), w.Sched.Rand("upgrade").Perm(len(w.Machines))
		first, last := order[0], w.Machines[order[3]]
		says := func(at int, request, want string) {
			t.Helper()
			method, path, _ := strings.Cut(request, " ")
			if _, text := sendAdminRequest(t, w, at, method, path, "", nil); !strings.Contains(text, want) {
				t.Fatalf("seed %d: %s: %s, want %s", seed, request, text, want)
			}
		}
		const finish = "POST /v1/upgrade/finish"
		for _, i := range order[:3] {
			m.install(i, newProgram)
			says(first, "GET /v1/status", "different versions")
			says(first, finish, last.Name)
			knowsVersions(t, w)
		}
		m.install(order[3], newProgram)
		says(first, "GET /v1/status", "the upgrade is not finished")
		m.install(order[3], oldProgram)
		says(first, finish, "older: "+last.Name)
		m.install(order[3], newProgram)
		w.Crash(last)
		says(first, finish, "no answer: "+last.Name)
		err := w.Machines[first].Node.Cluster().RequireFeatureLevel(newProgram.Level)
		if !errors.Is(err, membership.ErrUpgradeUnfinished) {
			t.Fatalf("seed %d: the new level before the upgrade is finished: %v", seed, err)
		}
		m.install(order[3], newProgram)
		says(first, finish, fmt.Sprintf(`"from":%d`, oldProgram.Level))
		for i := range w.Machines {
			err := w.Machines[i].Node.Cluster().RequireFeatureLevel(newProgram.Level)
			if err != nil || hasWarning(t, w, i, "upgrade") {
				t.Errorf("seed %d: node %d still warns, or lacks the new level: %v", seed, i, err)
			}
		}
		if m.install(order[3], oldProgram); !last.Down() {
			t.Fatalf("seed %d: the old program starts", seed)
		}
		w.LoseStore(last)
		m.install(order[3], oldProgram)
		if err := w.Do(time.Minute, func(ctx context.Context) error {
			return w.JoinVia(ctx, last, w.Machines[first], w.InitialRole(last))
		}); !errors.Is(err, membership.ErrOldVersion) || errors.Is(err, membership.ErrInviterUnreachable) {
			t.Errorf("seed %d: the old program joins: %v", seed, err)
		}
	}
}

// knowsVersions checks that each node shows the versions of all.
func knowsVersions(t *testing.T, w *testWorld) {
	t.Helper()
	want := map[string]string{}
	for _, m := range w.Machines {
		want[m.Name] = m.Program.Version
	}
	for at := range w.Machines {
		var nodes []diagnosis.Node
		sendAdminRequest(t, w, at, "GET", "/v1/nodes", "", &nodes)
		for _, n := range nodes {
			if n.Version != want[n.Name] {
				t.Errorf("node %d says that %s runs %q, want %q", at, n.Name, n.Version, want[n.Name])
			}
		}
	}
}

// newUpgradedWorld returns a cluster of three nodes that was formed by the old program and now runs the new one.
// The upgrade is not finished. recordLevel stands for the FORMAT file of the last node.
func newUpgradedWorld(t *testing.T, mutant string, recordLevel func(membership.FeatureLevel) error) *testWorld {
	t.Helper()
	testtier.SkipSlow(t)
	o := world.ThreeZoneOptions(1, 20*time.Millisecond)
	if mutant != "" {
		o.Sched.Mutants = []string{mutant}
	}
	w, err := newWorld(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Close)
	if err := w.FormCluster(); err != nil {
		t.Fatal(err)
	}
	w.Machines[2].RecordLevel = recordLevel
	for _, m := range w.Machines {
		w.restartWith(t, m, newProgram)
	}
	return w
}

func (w *testWorld) restartWith(t *testing.T, m *world.Machine, p membership.BuildInfo) {
	t.Helper()
	w.Kill(m)
	w.mustRun(t, time.Second)
	m.Program = p
	w.BootIfDown(m)
	w.mustRun(t, 10*time.Second)
}

func (w *testWorld) finishUpgrade() error {
	return w.operateOnLayout(w.Machines[0], func(ctx context.Context, c *membership.Cluster) error {
		_, err := c.Upgrader().FinishUpgrade(ctx)
		return err
	})
}

func (w *testWorld) createBucketAt(t *testing.T, m *world.Machine, name string) {
	t.Helper()
	err := w.manage(m, func(ctx context.Context, s *bucket.Store) error {
		_, err := s.Create(ctx, name, "owner")
		return err
	})
	if err != nil {
		t.Fatalf("create %s at %s: %v", name, m.Name, err)
	}
}

// The command must not report success on the one node that has yet to be upgraded.
func TestUpgradeDoesNotFinishOnOldNode(t *testing.T) {
	w := newUpgradedWorld(t, "", nil)
	old := newProgram
	old.Level--
	w.restartWith(t, w.Machines[0], old)
	if err := w.finishUpgrade(); !errors.Is(err, membership.ErrMixedVersions) ||
		!strings.Contains(err.Error(), w.Machines[0].Name) {
		t.Errorf("got %v, want an error that names the old node", err)
	}
}

// A node receives no data from nodes at a higher feature level until it has recorded that level, whether a disk
// error or an old program prevents that. Afterwards it catches up without another upgrade finish.
func TestLevelIsRecordedBeforeItsData(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("levels: a message is processed before its level is recorded") {
		diskError := errors.New("disk full")
		w := newUpgradedWorld(t, mutant, func(membership.FeatureLevel) error { return diskError })
		late := w.Machines[2]
		finishErr := w.finishUpgrade()
		w.createBucketAt(t, w.Machines[0], "after-the-upgrade")
		w.mustRun(t, 10*time.Second)
		if stored := late.ContainsText("after-the-upgrade"); stored != (mutant != "") {
			t.Fatalf("mutant %q: stored without the level: %t", mutant, stored)
		} else if stored {
			continue
		}
		if !errors.Is(finishErr, membership.ErrMixedVersions) {
			t.Errorf("finishing without one node: %v", finishErr)
		}

		w.restartWith(t, late, oldProgram)
		if late.ContainsText("after-the-upgrade") || late.HoldsLease() ||
			!hasWarning(t, w, 0, "too old") {
			t.Error("the old program is not locked out, or the status does not report it")
		}

		diskError = nil
		w.restartWith(t, late, newProgram)
		format, err := node.ReadStoreFormat(late.KV.Reader(), newProgram.Level)
		if err != nil || format.Level != newProgram.Level || !late.ContainsText("after-the-upgrade") {
			t.Errorf("the node has not caught up: %+v, %v", format, err)
		}
	}
}

// Members whose program is too old are running. The status must not call them offline or advise to give them up, and
// their loss cannot be accepted until they have stopped.
func TestTooOldNodeIsNotLost(t *testing.T) {
	failToRecord := func(membership.FeatureLevel) error { return errors.New("disk full") }
	w := newUpgradedWorld(t, "", failToRecord)
	old := w.Machines[1:]
	old[0].RecordLevel = failToRecord
	w.restartWith(t, old[0], newProgram)
	if err := w.finishUpgrade(); !errors.Is(err, membership.ErrMixedVersions) {
		t.Fatalf("raising the level of the first node alone: %v", err)
	}
	id := old[0].Env.Self()
	acceptLoss := func() error {
		return w.operateOnLayout(w.Machines[0], func(ctx context.Context, c *membership.Cluster) error {
			return c.MarkNodeLost(ctx, id)
		})
	}
	expectStatus := func(isTooOld bool) {
		t.Helper()
		w.mustRun(t, 2*time.Minute)
		_, text := sendAdminRequest(t, w, 0, "GET", "/v1/status", "", nil)
		for phrase, want := range map[string]bool{
			`"too_old":true`:                isTooOld,
			"run a version that is too old": isTooOld,
			warning.NodeOffline:             !isTooOld,
			"accept-loss":                   !isTooOld,
			"Bring the offline nodes":       !isTooOld,
		} {
			if strings.Contains(text, phrase) != want {
				t.Errorf("the status has %q: %v, want %v: %s", phrase, !want, want, text)
			}
		}
	}

	for _, m := range old {
		w.restartWith(t, m, oldProgram)
	}
	w.restartWith(t, w.Machines[0], newProgram) // no peer confirms its store
	expectStatus(true)
	if err := acceptLoss(); !errors.Is(err, membership.ErrTooOld) {
		t.Errorf("accepting the loss of a running node: %v", err)
	}

	for _, m := range old {
		w.Kill(m)
	}
	expectStatus(false)
	if err := acceptLoss(); err != nil {
		t.Errorf("accepting the loss of a stopped node: %v", err)
	}
}

// A store that the new program creates during an upgrade has the cluster's level, so the old program can use it.
func TestNodeWipedDuringUpgradeRollsBack(t *testing.T) {
	w := newUpgradedWorld(t, "", func(level membership.FeatureLevel) error {
		return level.CheckSupport(oldProgram.Level)
	})
	wiped := w.Machines[2]
	w.loseStoreAndRejoin(t, wiped, w.Machines[0])
	w.restartWith(t, wiped, oldProgram)
	w.createBucketAt(t, wiped, "after-the-rollback")
}
