package node

import (
	"context"
	"fmt"

	"granary/core/cluster/membership"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/table/replica"
)

// RenewStoreIdentity gives a store that was restored from a copy a new identity, so that peers distinguish it from
// the original, which acknowledged writes that the copy lacks. It also deletes the records of blocks that are
// missing from the disk, and returns their number. The node must be stopped.
//
// known describes the node's other stores, such as the one that is being replaced. The store learns of their members.
//
// Errors: errors from the store and the disk, after which the store must not be used.
func RenewStoreIdentity(ctx context.Context, env rt.Env, store kv.Store, disk block.Disk,
	known ...membership.StoreMembership) (dropped int, err error) {
	if dropped, err = local.QueueMissingForRepair(ctx, store, disk); err != nil {
		return dropped, fmt.Errorf("compare the store with the blocks on the disk: %w", err)
	}
	renewed := storeIdentity{ID: env.Secret(16), Boot: 1}
	err = store.Update(ctx, func(w kv.Writer) error {
		replica.DeleteAllAcceptors(w)
		for _, other := range known {
			if err := other.CopyMembersTo(w); err != nil {
				return err
			}
		}
		return identityRecord.Put(w, renewed)
	})
	if err != nil {
		return dropped, fmt.Errorf("assign a new store identity: %w", err)
	}
	return dropped, nil
}

// isUncorrectable returns migration.PendingWork.Uncorrectable for this node.
func (n *Node) isUncorrectable() bool {
	work, _ := n.cluster.PendingMigration()
	return work.Uncorrectable
}
