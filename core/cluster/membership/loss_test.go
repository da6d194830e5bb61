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
