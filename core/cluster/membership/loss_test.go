package membership

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"granary/core/layout"
	"granary/core/lib/kv/memkv"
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
	if !first.c.docs.cache.Node(id).Lost {
		t.Error("the node is not marked lost")
	}
}

// A node that was removed while it was off must not declare the members that refuse it lost, because it would then
// serve clients as a second cluster. A refusing node that has been stopped can be declared lost.
func TestAcceptLossOnRemovedNode(t *testing.T) {
	w := newTestCluster(t, 1, 4)
	w.form(3)
	first, removed := w.machines[0], w.machines[3]
	w.join(removed, removed.gateway())
	w.within(time.Minute, func() bool { return w.agree(4) })
	removed.env.Kill()
	w.must(first, func(ctx context.Context, c *Cluster) error {
		return c.Remover().RemoveEmptyMember(ctx, simnet.NodeIDOf(removed.id))
	})
	w.within(time.Minute, func() bool { return w.agree(3) })

	w.boot(removed)
	accept := func(ctx context.Context, c *Cluster) error { return c.MarkNodeLost(ctx, simnet.NodeIDOf(first.id)) }
	for _, when := range []string{"at its first dial", "during the backoff"} {
		if err := w.on(removed, accept); !errors.Is(err, ErrRefused) {
			t.Errorf("%s: got %v, want ErrRefused", when, err)
		}
	}

	first.env.Kill()
	w.run(time.Minute)
	w.must(removed, accept)
}

// A node that was told of its removal needs no answer from a member to know that it must not declare that member lost.
func TestAcceptLossAfterNoticeOfRemoval(t *testing.T) {
	w := newTestCluster(t, 1, 3)
	w.form(3)
	first, removed := w.machines[0], w.machines[2]
	w.must(first, func(ctx context.Context, c *Cluster) error {
		_, err := c.Remover().RemoveNow(ctx, simnet.NodeIDOf(removed.id))
		return err
	})
	w.run(time.Minute)
	first.env.Kill()
	w.run(time.Minute)

	accept := func(ctx context.Context, c *Cluster) error { return c.MarkNodeLost(ctx, simnet.NodeIDOf(first.id)) }
	if err := w.on(removed, accept); !errors.Is(err, ErrRemoved) {
		t.Errorf("got %v, want ErrRemoved", err)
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
		w.within(time.Minute, func() bool { _, absent := first.c.peers.unreachableSince[id]; return absent })
		w.must(first, func(ctx context.Context, c *Cluster) error { return c.MarkNodeLost(ctx, id) })
	}
	w.must(first, func(_ context.Context, c *Cluster) error {
		for range 20 {
			if peer, _ := c.gossip.nextGossipPeer(); peer != survivor {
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
	drained := w.machines[0]
	lost := w.machines[1]
	survivor := w.machines[2]
	lost.env.Kill()
	w.run(time.Minute)
	w.stay = false
	for _, m := range []*machine{drained, survivor} {
		w.must(m, func(ctx context.Context, c *Cluster) error { return c.MarkNodeLost(ctx, lost.env.Self()) })
	}
	hasMigrated := func() bool { return !survivor.c.Layouts().Migrating() }
	w.within(time.Minute, hasMigrated)

	remove := func(ctx context.Context, c *Cluster) error {
		return c.Remover().RemoveEmptyMember(ctx, drained.env.Self())
	}
	if err := w.on(survivor, remove); !errors.Is(err, ErrHasData) {
		t.Fatalf("removal of a stand-in: %v", err)
	}
	w.must(survivor, func(ctx context.Context, c *Cluster) error {
		_, err := c.LayoutChanger().ApplyStaged(ctx)
		return err
	})
	w.within(time.Minute, hasMigrated)
	w.must(survivor, remove)
}

// declareLost stops some machines, and marks them as lost on all others.
func (tc *testCluster) declareLost(lost ...*machine) {
	tc.t.Helper()
	for _, m := range lost {
		m.env.Kill()
	}
	tc.run(time.Minute)
	for _, survivor := range slices.DeleteFunc(slices.Clone(tc.machines), func(m *machine) bool {
		return slices.Contains(lost, m)
	}) {
		for _, m := range lost {
			tc.must(survivor, func(ctx context.Context, c *Cluster) error { return c.MarkNodeLost(ctx, m.env.Self()) })
		}
	}
}

// applyParams applies the staged roles together with a number of replicas and of data fragments.
func (tc *testCluster) applyParams(replicas, data int) {
	tc.t.Helper()
	tc.must(tc.machines[0], func(ctx context.Context, c *Cluster) error {
		err := c.LayoutChanger().StageParams(ctx, func(p *layout.Params) { p.Replicas, p.Data = replicas, data })
		if err == nil {
			_, err = c.LayoutChanger().ApplyStaged(ctx)
		}
		return err
	})
}

// Two of three nodes are replaced, and their successors are lost before they have copied anything. The migration ends,
// because the third node has all rows. With the code 2+1, its fragments are useless without those of a drained node.
func TestHolderOfLastFragmentsIsNotRemoved(t *testing.T) {
	for data, want := range map[int]error{0: nil, 2: ErrHasData} {
		w := newTestCluster(t, 1, 5)
		w.form(3)
		staying := w.machines[0]
		drained := w.machines[1:3]
		successors := w.machines[3:]
		hasMigrated := func() bool { return !staying.c.Layouts().Migrating() }
		w.applyParams(3, data)
		w.within(time.Minute, func() bool { return w.agree(3) })

		for i, m := range successors {
			w.join(m, m.role())
			id := drained[i].env.Self()
			w.must(staying, func(ctx context.Context, c *Cluster) error {
				return c.LayoutChanger().StageRoleRemoval(ctx, id)
			})
			m.env.Kill()
		}
		w.applyParams(3, data)
		w.declareLost(successors...)
		w.within(time.Minute, hasMigrated)

		remove := func(m *machine) error {
			return w.on(staying, func(ctx context.Context, c *Cluster) error {
				return c.Remover().RemoveEmptyMember(ctx, m.env.Self())
			})
		}
		if err := remove(drained[0]); !errors.Is(err, want) {
			t.Errorf("%d data fragments: removal of a drained node: %v, want %v", data, err, want)
		}
		w.applyParams(1, 0)
		w.within(time.Minute, hasMigrated)
		if err := remove(drained[1]); err != nil {
			t.Errorf("%d data fragments: after the next migration: %v", data, err)
		}
	}
}

// A replica that moves to a lost node is gone. Neither a rebalance nor the layout that follows a removal may use one.
func TestLostNodeGainsNoPartitions(t *testing.T) {
	w := newTestCluster(t, 1, 5)
	w.form(3)
	first := w.machines[0]
	lost := w.machines[3]
	stolen := w.machines[4]
	w.join(lost, lost.role())
	w.join(stolen, stolen.role())
	w.applyParams(3, 0)
	w.within(time.Minute, func() bool { return w.agree(5) })
	rebalance := func(ctx context.Context, c *Cluster) error {
		next, err := layout.Rebalance(c.Layouts().Layout, 10)
		if err != nil {
			return err
		}
		return c.LayoutChanger().ApplyVersion(ctx, next)
	}
	w.must(first, rebalance)
	w.within(time.Minute, func() bool { return w.agree(5) })

	w.declareLost(lost)
	if err := w.on(first, rebalance); !errors.Is(err, ErrUnsuitable) {
		t.Errorf("a rebalance with a lost node: %v", err)
	}
	w.run(time.Minute)
	w.must(first, func(ctx context.Context, c *Cluster) error {
		removal, err := c.Remover().RemoveNow(ctx, stolen.env.Self())
		return errors.Join(err, removal.Delay)
	})
	if first.c.Layouts().Layout.IsStorageNode(lost.env.Self()) {
		t.Error("the partitions of a removed node were assigned to a lost one")
	}
}

// A node that was declared lost can never store data again, so it must not be told that it has joined.
func TestLostNodeCannotRejoin(t *testing.T) {
	for _, want := range []error{nil, ErrRemoved} {
		w := newTestCluster(t, 1, 3)
		w.form(3)
		m := w.machines[2]
		m.env.Kill()
		if want != nil {
			w.declareLost(m)
		}
		m.image, m.store = memkv.NewDiskImage(), []byte("empty store")
		w.boot(m)
		token := w.token(w.machines[0])
		err := w.on(m, func(ctx context.Context, c *Cluster) error { return c.Joiner().JoinWith(ctx, token, m.role()) })
		if !errors.Is(err, want) {
			t.Errorf("joined with %v, want %v", err, want)
		}
	}
}
