package table

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// LearnLayout must precede the storing of another node's write. It fetches the layout from the sender if this node
// might otherwise drop the rows as belonging to other nodes, after its answer has been counted.
//
// Errors: migration.ErrSyncing if the layout could not be fetched.
// Cost: none, except for one round trip on a node that is gaining the partition and does not know it yet.
func (t *Tables) LearnLayout(ctx context.Context, from rt.NodeID, pk []byte, plan migration.Plan) error {
	if !t.mayDropRows(pk, plan) {
		return nil
	}
	err := t.topology.FetchDocument(ctx, from)
	if t.mayDropRows(pk, plan) {
		return errors.Join(fmt.Errorf("%w: it lacks layout version %d", migration.ErrSyncing, plan.Newest), err)
	}
	return nil
}

// mayDropRows reports whether this node could drop a partition key's rows under a layout that is older than a plan's.
func (t *Tables) mayDropRows(pk []byte, plan migration.Plan) bool {
	view, err := t.viewOfPK(pk)
	if err != nil || view.Layout >= plan.Newest || bytes.Equal(pk, replica.GlobalPK()) {
		return false
	}
	isReplica := slices.Contains(view.Live[len(view.Live)-1].Nodes, t.env.Self())
	return !isReplica || view.Layout+1 < plan.Newest
}
