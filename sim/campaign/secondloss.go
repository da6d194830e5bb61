package campaign

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/sim/world"
)

const (
	// secondLossStream is the random stream that turns some plans of the rollback topic into second losses.
	secondLossStream = 148
	// stragglerTime is the virtual time within which a migration ends without a node that is switched off.
	stragglerTime = 140 * time.Second
)

// drawSecondLoss draws a history that three replicas must survive without an operator. One machine is reset and
// rebuilt, and then misses a layout change. Another loses its store before the first returns.
func drawSecondLoss(r *rand.Rand, nodes []string) Rollback {
	order := r.Perm(len(nodes))
	straggler, failing := nodes[order[0]], nodes[order[1]]

	reset := Round{Reset: straggler, Pause: pick(r, []time.Duration{heardTime, purgeTime})}
	for range 1 + r.IntN(3) {
		reset.Inviters = append(reset.Inviters, nodes[pick(r, order[1:])])
	}
	resize := Round{
		Absent:    straggler,
		StaysAway: true,
		Resized:   pick(r, nodes),
		Capacity:  pick(r, []uint64{0, resizedCapacity, resizedCapacity, 2 * resizedCapacity}),
		Delay:     pick(r, []time.Duration{0, stragglerTime, stragglerTime, stragglerTime}),
	}
	rounds := []Round{{Pause: heardTime}, reset, resize, {Absent: straggler}}

	// An image is not among the losses, because the straggler cannot be a witness of its rollback.
	loss := Restore{
		Node:  failing,
		How:   pick(r, []string{"empty", "snapshot"}),
		Round: r.IntN(len(rounds)),
		Delay: time.Duration(r.Int64N(int64(8 * time.Second))),
	}
	return Rollback{Rounds: rounds, Restores: []Restore{loss}, Tolerated: true}
}

// resetMachine resets a machine once for each of the inviters, and waits until all members see that it is in sync. Each
// reset follows the previous join at once, so that the abandoned store is usually known only to its inviter.
func (rr *rollbackRun) resetMachine(ctx context.Context, m *world.Machine, inviters []string) error {
	ctx, cancel := rr.w.Env.WithTimeout(ctx, livenessLimit)
	defer cancel()
	for _, name := range inviters {
		if err := rr.w.ResetAndJoin(ctx, m, rr.machineNamed(name)); err != nil {
			return fmt.Errorf("rejoin %s through %s: %w", m.Name, name, err)
		}
	}
	for !rr.w.AllKnownInSync() {
		if rr.w.Env.Sleep(ctx, time.Second) != nil {
			return fmt.Errorf("some member does not see %s in sync after its reset", m.Name)
		}
	}
	return rr.w.Env.Sleep(ctx, propagationTime)
}

// expectNoLoss requires the last state of every subject to survive the restores.
func (rr *rollbackRun) expectNoLoss() {
	for _, s := range rr.subjects {
		s.Survived = len(s.States) - 1
	}

	seesStraggler := func(m *world.Machine) bool {
		if m.Down() {
			return false
		}
		routing := m.Node.Cluster().Routing()
		return !routing.Migrating() && len(routing.UnsyncedNodes()) > 0
	}
	rr.w.Env.Sometimes("a store was lost while a rebuilt one was a straggler",
		slices.ContainsFunc(rr.w.Machines, seesStraggler))
}
