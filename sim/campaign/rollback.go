package campaign

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/statusapi"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/sim/check"
	"granary/sim/machine"
	"granary/sim/world"
)

const (
	// rollbackStream is the random stream of the rollback topic, and rollbackOpsStream draws the changes of its rounds.
	rollbackStream    = 43
	rollbackOpsStream = 44
	// heardTime is the virtual time after which every node has persisted what it heard of the others' stores, so
	// that it detects their rollback.
	heardTime = 13 * time.Second
	// purgeTime is the virtual time within which the rollback topic's tombstones are usually purged.
	purgeTime = 80 * time.Second
	// hesitationTime is the virtual time for which the operator ignores a deadlock. It exceeds the delay of replacement
	// stores.
	hesitationTime = 20 * time.Second
)

// rollbackRareStates lists the rare states that the fixed seeds of the rollback topic must reach.
var rollbackRareStates = []string{"deadlocked replicas were merged", "a rollback needed no merge",
	"rows were salvaged from before a GC round", "a row went that is gone elsewhere", "a node crashed during a merge",
	"a merge began during a migration", "a store was lost while a rebuilt one was a straggler",
	"the store of an interrupted join was forgotten"}

// Rollback describes a plan of the rollback topic. A client makes rounds of changes, and the machines are then
// restored from images of different rounds, or emptied. An operator follows the advice of the status.
type Rollback struct {
	Rounds []Round `json:"rounds"`
	// Restores holds the fate of each machine. A machine that is not listed keeps its data.
	Restores []Restore `json:"restores"`
	// Crashes are the machines that crash, one after the other, once the merge has been approved.
	Crashes []string `json:"crashes,omitempty"`
	// Tolerated is set if the quorums tolerate the restores, so that no change may be lost and no merge be needed.
	Tolerated bool `json:"tolerated,omitempty"`
}

func (r *Rollback) isEnabled() bool { return len(r.Rounds) > 0 }

// Round is one batch of changes before a Rollback.
type Round struct {
	// Reset is a machine that is emptied and rebuilt before the changes. It joins through each of the Inviters in turn,
	// each time with a new store.
	Reset    string   `json:"reset,omitempty"`
	Inviters []string `json:"inviters,omitempty"`

	Absent string        `json:"absent,omitempty"` // the machine that misses the changes, and cannot catch up
	Pause  time.Duration `json:"pause"`            // after the changes
	// StaysAway keeps the absent machine switched off until the next round.
	StaysAway bool `json:"stays_away,omitempty"`
	// Resized gets the given Capacity, in bytes, after the pause. The round's images are taken Delay later.
	Resized  string        `json:"resized,omitempty"`
	Capacity uint64        `json:"capacity,omitempty"`
	Delay    time.Duration `json:"delay,omitempty"`
}

// Restore is the way in which one machine comes back after a Rollback.
type Restore struct {
	Node string `json:"node"`
	// How is "image" for an image of the machine, "snapshot" for granary snapshot restore, or "empty".
	How   string        `json:"how"`
	Round int           `json:"round"` // after which the image or snapshot is taken
	Delay time.Duration `json:"delay"` // before the machine starts
}

// drawRollback fills in a plan of the rollback topic.
func (p *Plan) drawRollback(stream func(uint64) *rand.Rand) {
	c, r := &p.Config, stream(rollbackStream)
	resizes := r.IntN(3) == 0
	c.drawNodes(stream(1), false)
	if r.IntN(6) == 0 {
		c.Replicas = pick(r, []int{4, 5})
	}
	c.keepFewNodes(r, resizes)
	c.drawSimulatorSettings(stream(2))
	c.drawTiming(r)
	c.NoSync = false
	c.PauseAntiEntropy = false
	c.GCAge = time.Duration(5+r.IntN(5)) * time.Second

	if r := stream(secondLossStream); r.IntN(4) == 0 && c.Replicas == 0 {
		c.Gateways = nil // a gateway has nothing to rebuild, so it would still count as a lost store
		c.Rollback = drawSecondLoss(r, c.Nodes)
		return
	}

	b := &c.Rollback
	for i := range 3 + r.IntN(3) {
		round := Round{Pause: pick(r, []time.Duration{heardTime, purgeTime})}
		if resizes && r.IntN(2) == 0 {
			round.Resized, round.Capacity = pick(r, c.Nodes), pick(r, []uint64{0, resizedCapacity, 2 * resizedCapacity})
			round.Delay = time.Duration(r.Int64N(int64(3 * time.Second)))
		} else if i > 0 && !resizes && r.IntN(4) == 0 {
			round.Absent, round.Pause = pick(r, c.Nodes), heardTime
		}
		b.Rounds = append(b.Rounds, round)
	}

	// One machine that is not empty lets the others rejoin. All start before a replacement store begins to copy,
	// because detection needs the nodes with the newest images.
	ways := pick(r, [][]string{{"image"}, {"snapshot"}, {"empty"}, {"image", "image", "snapshot", "empty", ""}})
	kept, stagger := r.IntN(len(c.Nodes)), pick(r, []time.Duration{time.Millisecond, 8 * time.Second})
	for i, name := range c.Nodes {
		restore := Restore{
			Node:  name,
			How:   pick(r, ways),
			Round: r.IntN(len(b.Rounds)),
			Delay: time.Duration(r.Int64N(int64(stagger))),
		}
		if i == kept && restore.How == "empty" {
			restore.How = pick(r, []string{"image", ""})
		}
		if restore.How != "" {
			b.Restores = append(b.Restores, restore)
		}
	}
	for range r.IntN(3) {
		b.Crashes = append(b.Crashes, pick(r, c.Nodes))
	}
}

// rollbackRun is the state of a Rollback in progress. Its methods run in a task outside the cluster.
type rollbackRun struct {
	*simulation
	Rollback
	random   *rand.Rand
	subjects []*subject
	images   map[string]machine.Backup
	restored bool // whether the machines have been restored
}

// runRollback runs a plan of the rollback topic.
func (sim *simulation) runRollback() error {
	b := &rollbackRun{
		simulation: sim,
		Rollback:   sim.plan.Config.Rollback,
		images:     map[string]machine.Backup{},
		random:     rand.New(rand.NewPCG(sim.plan.Seed, rollbackOpsStream)),
	}
	if err := b.createSubjects(); err != nil {
		return fmt.Errorf("create the buckets: %w", err)
	}
	if err := sim.w.Do(phaseTimeout, b.runRounds); err != nil {
		return fmt.Errorf("before the rollback: %w", err)
	}
	if b.Tolerated {
		b.expectNoLoss()
	}
	if err := sim.w.Do(phaseTimeout, b.recoverCluster); err != nil {
		return fmt.Errorf("after the rollback:%s\n%w", sim.w.DescribeMigration(), err)
	}

	// Anti-entropy and garbage collection must not bring back or remove anything later.
	if err := sim.w.Sched.Run(purgeTime); err != nil {
		return err
	}
	differ, err := sim.awaitConvergence()
	if sim.Violations = append(sim.Violations, differ...); err != nil {
		return err
	}
	if err := sim.w.Do(phaseTimeout, b.checkService); err != nil {
		return fmt.Errorf("after the recovery: %w", err)
	}
	faults, err := sim.w.CheckIntegrity()
	sim.Violations = append(sim.Violations, faults...)
	return err
}

func (rr *rollbackRun) restoreOf(m *world.Machine) Restore {
	if i := slices.IndexFunc(rr.Restores, func(r Restore) bool { return r.Node == m.Name }); i >= 0 {
		return rr.Restores[i]
	}
	return Restore{Round: len(rr.Rounds) - 1}
}

// runRounds makes the changes of all rounds, and takes the images.
func (rr *rollbackRun) runRounds(ctx context.Context) error {
	for i, round := range rr.Rounds {
		if m := rr.machineNamed(round.Reset); m != nil {
			if err := rr.resetMachine(ctx, m, round.Inviters); err != nil {
				return fmt.Errorf("round %d: %w", i, err)
			}
		}

		absent := rr.machineNamed(round.Absent)
		if absent != nil {
			rr.w.Kill(absent)
		}
		if err := errors.Join(rr.w.Env.Sleep(ctx, time.Second), rr.changeSubjects(ctx, i, round.Absent),
			rr.w.Env.Sleep(ctx, round.Pause)); err != nil {
			return fmt.Errorf("round %d: %w", i, err)
		}
		if m := rr.machineNamed(round.Resized); m != nil {
			resize, cancel := rr.w.Env.WithTimeout(ctx, 5*time.Second)
			_ = rr.w.Resize(resize, m, round.Capacity) // fails if too few storage nodes would remain
			cancel()
			_ = rr.w.Env.Sleep(ctx, round.Delay)
		}
		for _, m := range rr.w.Machines {
			if restore := rr.restoreOf(m); restore.Round == i && restore.How != "empty" {
				rr.images[m.Name] = m.Backup()
				rr.recordSurvivors(m)
			}
		}
		if absent != nil && !round.StaysAway && i < len(rr.Rounds)-1 {
			rr.w.BootIfDown(absent)
			_ = rr.w.Env.Sleep(ctx, 6*time.Second) // until it is connected, so that it receives the next round
		}
	}
	return nil
}

// restoreMachines stops all machines, and starts them as the plan says.
func (rr *rollbackRun) restoreMachines(ctx context.Context) error {
	for _, m := range rr.w.Machines {
		rr.w.Crash(m)
	}
	rr.restored = true
	err := rr.w.Env.Sleep(ctx, time.Second)
	for _, m := range rr.w.Machines {
		restore := rr.restoreOf(m)
		switch restore.How {
		case "image":
			rr.w.RollBack(m, rr.images[m.Name])
		case "snapshot":
			rr.w.RollBackToSnapshot(m, rr.images[m.Name])
		case "empty":
			rr.w.LoseStore(m)
			rr.w.Env.Go("rejoin", func() { _ = rr.w.Rejoin(ctx, m) }) // the cluster does not settle if this fails
		}
		rr.w.Sched.After(restore.Delay, func() { rr.w.BootIfDown(m) })
	}
	return errors.Join(err, rr.w.Env.Sleep(ctx, 15*time.Second))
}

// recoverCluster restores the machines, and plays the operator until every node is in sync.
func (rr *rollbackRun) recoverCluster(ctx context.Context) error {
	ctx, cancel := rr.w.Env.WithTimeout(ctx, livenessLimit)
	defer cancel()
	if err := rr.restoreMachines(ctx); err != nil {
		return err
	}
	approved, err := rr.followAdvice(ctx)
	if rr.w.Env.Sometimes("a rollback needed no merge", !approved); err != nil || !approved {
		return errors.Join(err, rr.w.Env.Sleep(ctx, propagationTime), rr.readSubjects(ctx))
	}

	// From here on the operator does nothing, and whatever a client can read must be the merged state.
	crashes := rr.Crashes
	for !rr.w.LayoutSettled() {
		if len(crashes) > 0 {
			rr.crashDuringMerge(ctx, rr.machineNamed(crashes[0]))
			crashes = crashes[1:]
		}
		if rr.w.Env.Sleep(ctx, time.Second) != nil {
			return errors.New("the merge does not finish")
		}
		_ = rr.readSubject(ctx, pick(rr.random, rr.subjects)) // fails while its partition is deadlocked
	}
	return errors.Join(rr.w.Env.Sleep(ctx, propagationTime), rr.readSubjects(ctx), rr.confirmMerge(ctx))
}

func (rr *rollbackRun) crashDuringMerge(ctx context.Context, m *world.Machine) {
	if rr.w.Env.Sleep(ctx, time.Duration(rr.random.Int64N(int64(4*time.Second)))) != nil || m == nil {
		return
	}
	rr.w.Env.Sometimes("a node crashed during a merge", !m.InSync())
	rr.w.Crash(m)
	rr.w.Sched.After(time.Second, func() { rr.w.BootIfDown(m) })
}

// warningOn returns a kind of warning in a machine's status, or the zero value if it has none or is down.
func (rr *rollbackRun) warningOn(ctx context.Context, m *world.Machine, kind string) health.Warning {
	var status statusapi.Status
	_ = admin.GetStatus.Call(ctx, rr.w.AdminClient(m), statusapi.StatusQuery{Brief: true}, &status)
	if i := slices.IndexFunc(status.Warnings, func(w health.Warning) bool { return w.Kind == kind }); i >= 0 {
		return status.Warnings[i]
	}
	return health.Warning{}
}

func offersAction(w health.Warning, kind string) bool {
	return slices.ContainsFunc(w.Actions, func(a warning.Action) bool { return a.Kind == kind })
}

// followAdvice asks random nodes for their status until the cluster has recovered by itself, or until the merge that
// one of them recommends has been approved.
func (rr *rollbackRun) followAdvice(ctx context.Context) (approved bool, err error) {
	var refusal error
	for hesitated := false; !rr.w.LayoutSettled(); {
		if rr.w.Env.Sleep(ctx, 2*time.Second) != nil {
			return false, errors.Join(errors.New("the status names no remedy that works"), refusal)
		}
		m := pick(rr.random, rr.w.Machines)
		if !offersAction(rr.warningOn(ctx, m, "replicas-deadlocked"), warning.MergeReplicas) {
			continue
		}
		if rr.Tolerated {
			rr.report(check.MergedUnsafely, "%s advises a merge after the loss of a single store", m.Name)
		}
		if !hesitated {
			hesitated, _ = true, rr.w.Env.Sleep(ctx, hesitationTime)
			if !m.Down() && !m.Node.Cluster().Status().Deadlocked {
				rr.report(check.MergedUnsafely, "the deadlock that %s reported has ended without a command", m.Name)
			}
		}

		var result clusterapi.MergeResult
		refusal = admin.MergeReplicas.Call(ctx, rr.w.AdminClient(m), clusterapi.MergeRequest{Yes: true}, &result)
		if result.Started {
			rr.w.Env.Sometimes("a merge began during a migration", !m.Down() && m.Node.Cluster().Layouts().Migrating())
			if i := slices.IndexFunc(rr.w.Machines, func(m *world.Machine) bool { return m.Snapshots == 0 }); i >= 0 {
				rr.report(check.MergedUnsafely, "%s has taken no snapshot", rr.w.Machines[i].Name)
			}
			return true, nil
		}
	}
	return false, nil
}

// confirmMerge checks that every node waits for the operator's confirmation, and gives it.
func (rr *rollbackRun) confirmMerge(ctx context.Context) error {
	for _, m := range rr.w.Machines {
		if !offersAction(rr.warningOn(ctx, m, "merge-unconfirmed"), warning.ConfirmRecovery) {
			rr.report(check.MergedUnsafely, "%s does not wait for a confirmation", m.Name)
		}
	}
	return admin.ConfirmMerge.Call(ctx, rr.w.AdminClient(pick(rr.random, rr.w.Machines)), nil, nil)
}

// checkService checks the surviving data once more, and that the cluster accepts changes of every kind.
func (rr *rollbackRun) checkService(ctx context.Context) error {
	for _, m := range rr.w.Machines {
		if text := rr.warningOn(ctx, m, "merge-unconfirmed").Text; text != "" {
			return fmt.Errorf("%s still warns: %s", m.Name, text)
		}
	}
	if err := rr.readSubjects(ctx); err != nil {
		return err
	}
	for _, s := range rr.subjects {
		state, err := s.change(ctx, s.last)
		if err != nil {
			return fmt.Errorf("change %s: %w", s.Name, err)
		}
		s.States, s.Survived = []string{state}, 0
	}
	return errors.Join(rr.w.Env.Sleep(ctx, time.Second), rr.readSubjects(ctx)) // revocations spread asynchronously
}
