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
	// leakCheckInterval is the interval between leak checks. Garbage that remains after leakChecksMax checks
	// counts as leaked, which allows for several GC rounds and all reference lookups.
	leakCheckInterval = 20 * time.Second
	leakChecksMax     = 60
	// checksPerScrub is the number of leak checks between two scrubs of all disks.
	checksPerScrub = 15
)

// startScrubs starts a scrub of blocks and rows on every running node, to detect corruption caused by faults.
func startScrubs(w *world.World) {
	for _, m := range w.Machines {
		if !m.Down() {
			m.Node.BlockRepair().StartScrub()
			m.Node.Tables().Repairer.StartScrub()
		}
	}
}

// scrubRoundsMax bounds the rounds of scrubAndSettle. One restart corrects all damaged keys of a node.
const scrubRoundsMax = 3

// scrubAndSettle scrubs every node and lets the repairs run for the given duration. A damaged key restarts its
// node, which loses the request to scrub, so the round is repeated until no node has restarted during it.
func scrubAndSettle(w *world.World, duration time.Duration) error {
	for range scrubRoundsMax {
		before := machineEnvs(w)
		startScrubs(w)
		if err := w.Sched.Run(duration); err != nil {
			return err
		}
		if slices.Equal(before, machineEnvs(w)) {
			return nil
		}
	}
	return fmt.Errorf("nodes still restart after %d scrubs without faults", scrubRoundsMax)
}

// machineEnvs returns the environment of each machine's latest process. A restart replaces it.
func machineEnvs(w *world.World) (envs []*sched.Env) {
	for _, m := range w.Machines {
		envs = append(envs, m.Env)
	}
	return envs
}

// awaitNoLeaks runs a healed, idle cluster until its garbage is collected, and returns any remaining leaks or
// missing data.
func awaitNoLeaks(w *world.World) ([]check.Violation, error) {
	for attempt := 0; ; attempt++ {
		if attempt%checksPerScrub == 0 {
			startScrubs(w)
		}
		all, err := w.Inventories()
		if err != nil {
			return nil, fmt.Errorf("take the inventory after healing: %w", err)
		}
		left := check.Leaks(all)
		if len(left) == 0 || attempt == leakChecksMax {
			return left, nil
		}
		if err := w.Sched.Run(leakCheckInterval); err != nil {
			return nil, err
		}
	}
}
