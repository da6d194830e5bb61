package membership

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

// ErrKeyInUse indicates that a machine tried to join with the key of a member that is running elsewhere.
var ErrKeyInUse = rpc.RegisterError("cluster.key_in_use", errors.New("another machine is online with this node's key"))

// Two machines that run with one key take turns at replacing each other's store in the cluster document, every few
// seconds. A reset or a restore replaces it once. A key counts as shared while its store has been replaced
// sharedKeyReplacements times within sharedKeyWindow.
const (
	sharedKeyReplacements = 5
	sharedKeyWindow       = 3 * time.Minute
)

// checkKeyIsFree returns ErrKeyInUse if a member responds under the key with which a machine wants to join.
//
// An open connection is not enough, because it may be left over from before the machine was reset. The response cannot
// come from the joining machine, which admits no peers yet. Store IDs are of no help, because clones share those too.
func (i *Inviter) checkKeyIsFree(ctx context.Context, id rt.NodeID) error {
	if !i.isReachable(id) {
		return nil
	}
	if responded, _ := i.gossip.probeNode(ctx, id); !responded {
		return nil
	}
	addr, _ := i.docs.memberAddr(id)
	return fmt.Errorf("%w: %s at %s", ErrKeyInUse, i.docs.describe(id), addr)
}

// sharedKeyDetector counts how often the store of each member is replaced.
type sharedKeyDetector struct {
	*localNode

	lock              rt.Locker                     // guards storeReplacements
	storeReplacements map[rt.NodeID][]time.Duration // the latest few, oldest first
}

// recordStoreReplacements records the members whose store differs between two successive documents.
func (d *sharedKeyDetector) recordStoreReplacements(before, after document) {
	for id, m := range after.Members.All() {
		old := before.progressOf(id)
		isSame := old.Generation == m.Progress.Generation && bytes.Equal(old.Store, m.Progress.Store)
		if isSame || old.Generation == 0 {
			continue
		}

		now, wasShared := d.env.Now(), d.isKeyShared(id)
		d.lock.Lock()
		times := append(d.storeReplacements[id], now)
		d.storeReplacements[id] = slices.Delete(times, 0, max(0, len(times)-sharedKeyReplacements))
		d.lock.Unlock()
		if !wasShared && d.isKeyShared(id) {
			d.env.Warn("several machines seem to be running with the key of one node", "node", d.docs.describe(id))
		}
	}
}

// IsKeyShared reports whether this node has recently seen a member's store being replaced so often that several
// machines must be running with its key.
func (c *Cluster) IsKeyShared(id rt.NodeID) bool { return c.sharedKeys.isKeyShared(id) }

// isKeyShared implements Cluster.IsKeyShared.
func (d *sharedKeyDetector) isKeyShared(id rt.NodeID) bool {
	now := d.env.Now()
	d.lock.Lock()
	defer d.lock.Unlock()
	times := d.storeReplacements[id]
	return len(times) == sharedKeyReplacements && now-times[0] < sharedKeyWindow
}

// rollbackError returns the ErrRolledBack for a peer's evidence. record is the peer's record of this node's store, and
// may be nil.
//
// A restored store is normally exposed before it is verified. If a verified one is superseded, another machine has
// probably started with this node's key. That is not certain, because the peer may be the only witness of a rollback
// and have been offline until now.
func (d *RollbackDetector) rollbackError(reason string, peer rt.NodeID, record *peerStoreRecord) error {
	err := fmt.Errorf("%w: %s, according to %s", ErrRolledBack, reason, d.docs.describe(peer))
	hasLaterStart := record != nil && record.Boot > d.config.Incarnation().Boot
	isReplaced := !bytes.Equal(d.docs.current().progressOf(d.env.Self()).Store, d.storeID)
	if d.StoreVerified() && (hasLaterStart || isReplaced) {
		return fmt.Errorf("%w; this node was already in service, so a second machine is probably running with its "+
			"key: look for a cloned or restored machine with the same node.key, and stop the copy first", err)
	}
	return err
}
