package campaign

import (
	"fmt"
	"slices"
	"time"

	"granary/sim/sched"
	"granary/sim/world"
)

// scrubRoundsMax bounds the rounds of scrubAndSettle. One restart corrects all damaged keys of a node.
const scrubRoundsMax = 3

// scrubAndSettle scrubs every node and lets the repairs run for the given duration. A damaged key restarts its
// node, which loses the request to scrub, so the round is repeated until no node has restarted during it.
func scrubAndSettle(w *world.World, duration time.Duration) error {
	for range scrubRoundsMax {
		before := machineEnvs(w)
		w.StartScrubs()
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
