package table

import (
	"context"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/rt"
)

// ErrOffline means that a request needs other nodes, but this node is cut off from them. It matches
// quorum.ErrUnavailable.
var ErrOffline = fmt.Errorf("this node is cut off from the cluster: %w", quorum.ErrUnavailable)

// HoldsLease reports whether the lease on the global tables is valid. It is cheap and does not block.
func (t *Tables) HoldsLease() bool {
	l, now := t.lease, t.env.Now()
	l.lock.Lock()
	defer l.lock.Unlock()
	return now < l.until
}

// IsCutOff reports whether this node has no lease and cannot expect one soon. It waits for a renewal only during
// the first seconds after the lease's expiry or the node's start. Later it answers at once, and reconnects to
// the voters in the background.
func (t *Tables) IsCutOff(ctx context.Context) bool {
	return t.awaitLease(ctx, true) != nil && t.CheckLease(0) != nil
}

// CheckOfflineReplica returns nil if this node is an in-sync replica of partition key pk, according to the last
// layout that it knows.
//
// Errors: ErrOffline; errors of the store.
func (t *Tables) CheckOfflineReplica(pk []byte) error {
	view, err := t.viewOfPK(pk)
	if err != nil {
		return err
	}
	if !slices.Contains(view.ReadSet().Nodes, t.env.Self()) {
		return fmt.Errorf("%w, and this node is not a replica", ErrOffline)
	}
	return t.store.View(func(r kv.Reader) error {
		if err := migration.AdmitOfflineRead(t.env, r, view.Plan()); err != nil {
			return fmt.Errorf("%w: %w", ErrOffline, err)
		}
		return nil
	})
}

// admitRead checks a read against the store's guard. It must be called in the read's transaction.
func (t *Tables) admitRead(r kv.Reader, plan migration.Plan, offline bool) error {
	if offline {
		return migration.AdmitOfflineRead(t.env, r, plan)
	}
	return migration.AdmitRead(t.env, r, plan)
}

// onlySelf reduces a replica set to this node, whose reply then forms a quorum. The set is empty if this node is
// not a replica.
func (t *Tables) onlySelf(set layout.QuorumSet) layout.QuorumSet {
	set.Nodes = slices.DeleteFunc(slices.Clone(set.Nodes), func(id rt.NodeID) bool { return id != t.env.Self() })
	set.Read = 1
	set.Write = 1
	set.Zones = nil
	return set
}
