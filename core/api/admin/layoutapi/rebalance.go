package layoutapi

import (
	"fmt"

	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/layout"
)

// RebalanceLayout computes a better balanced layout from the live roles and parameters, ignoring staged
// changes, and applies it unless the request is a dry run. It moves at most the requested budget of data.
func (h *Handler) RebalanceLayout(r route.Request, in RebalanceRequest) (RebalanceResult, error) {
	if err := h.Cluster.SyncWithVoters(r.Ctx); err != nil {
		return RebalanceResult{}, err
	}
	c, err := h.statusForPlanning(r)
	if err != nil {
		return RebalanceResult{}, err
	}
	if c.Layout == nil {
		return RebalanceResult{}, fmt.Errorf("%w: %s", membership.ErrNotReady, c.Missing)
	}

	moves := in.Budget / max(c.Layout.Size, 1)
	if moves == 0 {
		e := route.BadRequest("a budget of %d bytes is too small to move one partition, which can hold %d",
			in.Budget, c.Layout.Size)
		e.Hint = "specify at least that much; the data actually stored, and thus copied, may be far less"
		return RebalanceResult{}, e
	}
	next, err := layout.Rebalance(c.Layout, int(min(moves, layout.PartitionsMax*layout.ReplicasMax)))
	if err != nil {
		return RebalanceResult{}, err
	}

	input := plannerInput(h.Env.Self(), c)
	input.Next = next
	input.Params = next.Params
	h.addDataSize(r, c, &input)
	report, err := makePlan(r, input)
	if err != nil {
		return RebalanceResult{}, err
	}

	done := RebalanceResult{ApplyResult: ApplyResult{Version: report.Number}, Report: report}
	switch err := in.checkUnchanged(report); {
	case err != nil:
		return RebalanceResult{}, err
	case next.CountMovesFrom(c.Layout) == 0:
		done.ApplyResult = ApplyResult{Version: c.Layout.Number, Unchanged: true}
		return done, nil
	case in.DryRun:
		return done, nil
	}
	if err := in.checkPlan(report); err != nil {
		return RebalanceResult{}, err
	}
	return done, h.applyProtectedLayout(r, c, next)
}
