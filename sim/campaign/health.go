package campaign

import (
	"context"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/statusapi"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/sim/check"
	"granary/sim/world"
)

// lossReportTime is the virtual time within which every status must show a loss that one node knows of.
const lossReportTime = time.Minute

// fetchLossWarnings returns the warnings about lost data in the status of a running node, and those of otherKinds.
func (sim *simulation) fetchLossWarnings(ctx context.Context, m *world.Machine,
	otherKinds ...string) (health.Warnings, error) {
	var s statusapi.Status
	err := admin.GetStatus.Call(ctx, sim.w.AdminClient(m), statusapi.StatusQuery{Brief: true}, &s)
	kinds := append([]string{"blocks-unavailable", "objects-unreadable", "rows-lost"}, otherKinds...)
	return slices.DeleteFunc(s.Warnings, func(w health.Warning) bool { return !slices.Contains(kinds, w.Kind) }), err
}

// awaitNoLossReported checks that the faults have left no warning about lost data, once all data has been read back.
// No replica may remain in doubt either. One status suffices, because it includes the reports of all nodes.
func (sim *simulation) awaitNoLossReported() error {
	return sim.pollUntilClean(func() (left []check.Violation, err error) {
		err = sim.w.Do(phaseTimeout, func(ctx context.Context) error {
			warnings, err := sim.fetchLossWarnings(ctx, sim.w.Machines[sim.runningNodes()[0]],
				warning.BlocksUnconfirmed, warning.NodeCatchingUp)
			for _, w := range warnings {
				left = append(left, check.Violation{Kind: check.WrongHealth, Op: -1, By: -1, Text: w.Text})
			}
			return err
		})
		return left, err
	})
}

// checkLossReported checks that every running node warns if any of the reads was answered with a loss.
func (sim *simulation) checkLossReported(ctx context.Context, reads *check.History) error {
	i := slices.IndexFunc(reads.Ops, func(op check.Op) bool {
		return strings.Contains(op.Note, "BlockLost") || strings.Contains(op.Note, "DataLost")
	})
	sim.w.Env.Sometimes("a client was told of a loss", i >= 0)
	if i < 0 {
		return nil
	}

	deadline := sim.w.Sched.Now() + lossReportTime
	for pending := sim.runningNodes(); len(pending) > 0; {
		m := sim.w.Machines[pending[0]]
		switch warnings, err := sim.fetchLossWarnings(ctx, m); {
		case len(warnings) > 0:
			pending = pending[1:]
		case sim.w.Sched.Now() >= deadline:
			sim.report(check.WrongHealth, "%s reports no loss after %v", m.Name, reads.Ops[i])
			return err
		case sim.w.Env.Sleep(ctx, livenessInterval) != nil:
			return ctx.Err()
		}
	}
	return nil
}
