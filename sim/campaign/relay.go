package campaign

import (
	"context"
	"fmt"
	"slices"

	"granary/sim/check"
	"granary/sim/internal/workload"
)

// relayToReplace returns the only node with an open port, if the plan has no other ending. Otherwise it returns "".
func (c *Config) relayToReplace() string {
	hasOtherEnding := c.SafetyOnly || c.Disaster.isEnabled() || c.Topic != "" || c.Mail ||
		c.Erasure.Replacement.Lost != ""
	open := slices.DeleteFunc(slices.Clone(c.Nodes), func(name string) bool { return c.allBehindNAT([]string{name}) })
	if hasOtherEnding || len(open) != 1 || c.Zones < 3 {
		return ""
	}
	return open[0]
}

// checkRelayReplacement destroys the only machine with an open port in a healthy, idle cluster, which cuts the other
// zones off from each other. A new machine that can dial none of them must bring back the cluster with all its data.
func (sim *simulation) checkRelayReplacement() error {
	relay := sim.machineNamed(sim.plan.Config.relayToReplace())
	if relay == nil || len(sim.w.Inviters(relay)) == 0 {
		return nil
	}
	if sim.blocks != nil {
		sim.blocks.ForgetDamage()
	}

	return sim.w.Do(2*phaseTimeout, func(ctx context.Context) error {
		ctx, cancel := sim.w.Env.WithTimeout(ctx, phaseTimeout)
		defer cancel()
		if err := sim.w.DiscardStaged(ctx); err != nil {
			return fmt.Errorf("discard staged changes: %w", err)
		}
		sim.w.Destroy(relay)
		if err := sim.w.ReplaceInPlace(ctx, relay); err != nil {
			return fmt.Errorf("%w%s", err, sim.w.DescribeMigration())
		}
		if err := sim.w.Env.Sleep(ctx, reconnectTime); err != nil {
			return err
		}

		sim.w.Env.Sometimes("the only node with an open port was replaced", true)
		since, _ := workload.ReadBackAll(sim.clientConfig())
		sim.Violations = slices.Concat(sim.Violations, check.Durable(sim.History, since),
			check.OpsSucceed(sim.History, since))
		return nil
	})
}
