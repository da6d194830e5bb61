package block

import (
	"context"

	"granary/core/cluster/migration"
	"granary/core/rt"
	"granary/core/store/block/transfer"
)

// AwaitPendingForTest waits at this node for the blocks that a row refers to.
func AwaitPendingForTest(ctx context.Context, s *Store, pending ...PendingBlock) error {
	needs, err := MarshalPending(pending)
	if err != nil {
		return err
	}
	return s.awaitPending(ctx, needs)
}

// PlanWriteForTest calls planWrite with the fields of writeLinks, and returns those of writePlan.
func PlanWriteForTest(view migration.View, replicas []rt.NodeID, acceptsFragments func(rt.NodeID) bool,
	classes []transfer.LinkClass, preferred rt.NodeID) (route transfer.Route, k, n int) {
	plan := planWrite(view, writeLinks{
		replicas:         replicas,
		acceptsFragments: acceptsFragments,
		classes:          classes,
		preferred:        preferred,
	})
	return plan.Route, plan.k, plan.n
}
