package membership

import (
	"context"
	"errors"
	"testing"
	"time"

	simnet "granary/sim/net"
)

// TestAcceptLossOfRunningNode checks that a responding node is never marked as lost, even by a node that has
// just started and has no connections, and that an unresponsive node is.
func TestAcceptLossOfRunningNode(t *testing.T) {
	w := newTestCluster(t, 1, 3)
	w.form(3)
	first, second := w.machines[0], w.machines[1]
	id := simnet.NodeIDOf(second.id)
	accept := func(ctx context.Context, c *Cluster) error { return c.MarkNodeLost(ctx, id) }
	first.env.Kill()
	w.boot(first)
	if err := w.on(first, accept); !errors.Is(err, ErrReachable) {
		t.Errorf("a running node: %v", err)
	}
	second.env.Kill()
	w.within(time.Minute, func() bool { return !first.c.isReachable(id) })
	w.must(first, accept)
	if !first.c.cache.Node(id).Lost {
		t.Error("the node is not marked lost")
	}
}

// After the loss of most members, the survivors must not spend their gossip on timeouts. The others accept a
// declaration only in an exchange that follows their own lossTimeout.
func TestGossipSkipsLostNodes(t *testing.T) {
	w := newTestCluster(t, 1, 4)
	w.form(4)
	first, survivor := w.machines[0], simnet.NodeIDOf(w.machines[1].id)
	for _, m := range w.machines[2:] {
		id := simnet.NodeIDOf(m.id)
		m.env.Kill()
		w.within(time.Minute, func() bool { _, absent := first.c.unreachableSince[id]; return absent })
		w.must(first, func(ctx context.Context, c *Cluster) error { return c.MarkNodeLost(ctx, id) })
	}
	w.must(first, func(_ context.Context, c *Cluster) error {
		for range 20 {
			if peer, _ := c.nextGossipPeer(); peer != survivor {
				return errors.New("a lost node was chosen for gossip")
			}
		}
		return nil
	})
}

// A drained node's successor is lost before it has copied anything. The migration ends, but the drained node has the
// only replica of those partitions until the next layout.
func TestStandInIsNotRemoved(t *testing.T) {
	w := beginDrainingOnlyNode(t, (*machine).role)
	drained, lost, survivor := w.machines[0], w.machines[1], w.machines[2]
	lost.env.Kill()
	w.run(time.Minute)
	w.stay = false
	for _, m := range []*machine{drained, survivor} {
		w.must(m, func(ctx context.Context, c *Cluster) error { return c.MarkNodeLost(ctx, lost.env.Self()) })
	}
	hasMigrated := func() bool { return !survivor.c.Layouts().Migrating() }
	w.within(time.Minute, hasMigrated)

	remove := func(ctx context.Context, c *Cluster) error { return c.RemoveEmptyMember(ctx, drained.env.Self()) }
	if err := w.on(survivor, remove); !errors.Is(err, ErrHasData) {
		t.Fatalf("removal of a stand-in: %v", err)
	}
	w.must(survivor, func(ctx context.Context, c *Cluster) error {
		_, err := c.ApplyStaged(ctx)
		return err
	})
	w.within(time.Minute, hasMigrated)
	w.must(survivor, remove)
}
