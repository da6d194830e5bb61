package campaign

import (
	"fmt"
	"slices"
	"time"

	"granary/sim/check"
	"granary/sim/sched"
	"granary/sim/world"
)

const (
	// leakEvery is the time between two checks for leaks. After leakLooks checks, leftovers count as leaked.
	// That is long enough for several GC rounds, and for all look-ups of references.
	leakEvery = 20 * time.Second
	leakLooks = 60
	// scrubLooks is the number of checks between two scrubs of all disks.
	scrubLooks = 15
)

// scrub starts a scrub of blocks and rows on every node, which finds the damage done by faults.
func scrub(w *world.World) {
	for _, m := range w.Machines {
		if !m.Down() {
			m.Node.Blocks().StartScrub()
			m.Node.Tables().StartScrub()
		}
	}
}

// scrubRoundsMax bounds the rounds of scrubAndSettle. One restart corrects all damaged keys of a node.
const scrubRoundsMax = 3

// scrubAndSettle scrubs every node and lets the repairs run for the given duration. A damaged key restarts its
// node, which loses the request to scrub, so the round is repeated until no node has restarted during it.
func scrubAndSettle(w *world.World, duration time.Duration) error {
	for range scrubRoundsMax {
		before := processes(w)
		scrub(w)
		if err := w.Sched.Run(duration); err != nil {
			return err
		}
		if slices.Equal(before, processes(w)) {
			return nil
		}
	}
	return fmt.Errorf("nodes still restart after %d scrubs without faults", scrubRoundsMax)
}

// processes returns the environment of each machine's latest process. A restart replaces it.
func processes(w *world.World) (envs []*sched.Env) {
	for _, m := range w.Machines {
		envs = append(envs, m.Env)
	}
	return envs
}

// leaks lets a healed world without clients free its space, and returns what is left over or missing.
func leaks(w *world.World) ([]check.Violation, error) {
	for look := 0; ; look++ {
		if look%scrubLooks == 0 {
			scrub(w)
		}
		all, err := w.Holdings()
		if err != nil {
			return nil, fmt.Errorf("what is kept after everything was healed: %w", err)
		}
		left := check.Leaks(all)
		if len(left) == 0 || look == leakLooks {
			return left, nil
		}
		if err := w.Sched.Run(leakEvery); err != nil {
			return nil, err
		}
	}
}
