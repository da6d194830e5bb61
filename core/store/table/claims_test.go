package table

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
	simnet "granary/sim/net"
	"granary/sim/testcluster"
)

// This file holds the smallest demonstrations of the claims in experiments/README.md. Each is followed by its
// counter-example: the same scenario without the mechanism.

func (c *testCluster) isolate(n *testNode) {
	c.T.Helper()
	if err := c.Model.Isolate(n.Name); err != nil {
		c.T.Fatal(err)
	}
}

// readCell reads the register at a node, and returns the write's ID and the number of round trips.
func (c *testCluster) readCell(n *testNode, level Consistency) (id byte, trips int) {
	trips = c.do(n, func(ctx context.Context) {
		var err error
		if id, err = n.get(ctx, level); err != nil {
			c.T.Error(err)
		}
	})
	return id, trips
}

// writeWithout makes write 1 at the writer. The write is acknowledged, and never reaches the absent node. The
// writer is isolated afterwards, so that later reads must find the write elsewhere.
func (c *testCluster) writeWithout(writer, absent *testNode) {
	c.isolate(absent)
	c.do(writer, func(ctx context.Context) {
		if _, err := writer.set(ctx, ReadAfterWrite, 1); err != nil {
			c.T.Error(err)
		}
	})
	c.isolate(writer)
	if err := c.Model.EndIsolation(absent.Name); err != nil {
		c.T.Fatal(err)
	}
}

// readAtStaleReplica writes to two of three replicas, and returns the result of a read at the third, with the
// given read quorum.
func readAtStaleReplica(t *testing.T, writer, reader, readQuorum int) byte {
	c := newTestCluster(t, 0, false)
	c.openConnections()
	c.writeWithout(c.nodes[writer], c.nodes[reader])
	c.View.Live[0].Read = readQuorum
	id, _ := c.readCell(c.nodes[reader], ReadAfterWrite)
	return id
}

// A read returns an acknowledged write even at a replica that missed it, because two quorums of two
// intersect. The test tries every writer and every such replica.
func TestReadAfterWrite(t *testing.T) {
	for writer := range 3 {
		for _, reader := range []int{(writer + 1) % 3, (writer + 2) % 3} {
			if id := readAtStaleReplica(t, writer, reader, 2); id != 1 {
				t.Errorf("node %d missed the write of node %d", reader, writer)
			}
		}
	}
}

// With W + R = N, the same read misses the write.
func TestReadAfterWriteNeedsIntersectingQuorums(t *testing.T) {
	if id := readAtStaleReplica(t, 0, 2, 1); id != 0 {
		t.Errorf("a read of one replica returned write %d, which that replica does not have", id)
	}
}

// readDuringLayoutChange writes to the replicas {A, B, C}, which are then to become {A, D, E}. It returns the
// result of a read at D before any data has been copied. view chooses the view during the change.
func readDuringLayoutChange(t *testing.T, view func(before, after layout.QuorumSet) migration.View) byte {
	c := &testCluster{Cluster: testcluster.New(t, testcluster.FlatTopology(5, roundTrip), roundTrip,
		testcluster.SchedOptions(0), simnet.DefaultOptions())}
	var ids []rt.NodeID
	for _, h := range c.Hosts {
		c.nodes, ids = append(c.nodes, c.boot(h, false)), append(ids, h.ID)
	}
	c.openConnections()
	before := layout.MajorityQuorumSet(1, ids[:3])
	after := layout.MajorityQuorumSet(2, []rt.NodeID{ids[0], ids[3], ids[4]})
	c.View = migration.View{Layout: 1, Live: []layout.QuorumSet{before}}
	c.writeWithout(c.nodes[1], c.nodes[0])
	c.View = view(before, after)
	id, _ := c.readCell(c.nodes[3], ReadAfterWrite)
	return id
}

// Both replica sets are live during a migration, and the old one serves reads until the new one has its data.
// experiments/rebalance tests the whole protocol.
func TestReadAfterWriteDuringLayoutChange(t *testing.T) {
	id := readDuringLayoutChange(t, func(before, after layout.QuorumSet) migration.View {
		return migration.View{Layout: 2, Live: []layout.QuorumSet{before, after}, Read: 0}
	})
	if id != 1 {
		t.Error("the read missed a write from before the layout change")
	}
}

// If the new layout simply replaces the old one, a quorum of the new set misses the write.
func TestReadAfterWriteDuringLayoutChangeNeedsBothLayouts(t *testing.T) {
	id := readDuringLayoutChange(t, func(_, after layout.QuorumSet) migration.View {
		return migration.View{Layout: 2, Live: []layout.QuorumSet{after}}
	})
	if id != 0 {
		t.Errorf("the new replicas returned write %d, which none of them has", id)
	}
}

// proposeConcurrently lets all three nodes propose their own value at the same time. Each stores its value
// with put, and then decides on the value that it reads. It returns the distinct decisions.
func proposeConcurrently(t *testing.T, put func(ctx context.Context, n *testNode, value byte) error) map[byte]bool {
	c := newTestCluster(t, 0, false)
	c.openConnections()
	decisions, decided := map[byte]bool{}, 0
	// All nodes find the register empty. Node 0 then writes at once, and the others later.
	for i, n := range c.nodes {
		n.Env.Go("proposer", func() {
			ctx := n.Env.Background()
			value, err := n.holder(ctx, Monotonic)
			if err == nil && value == 0 {
				err = errors.Join(n.Env.Sleep(ctx, time.Duration(i)*time.Second), put(ctx, n, byte(i+1)))
			}
			if err == nil || errors.Is(err, errHeld) {
				value, err = n.holder(ctx, Monotonic)
			}
			if err != nil {
				t.Error(err)
			}
			decisions[value] = true
			decided++
		})
	}
	if c.Run(time.Minute); decided != len(c.nodes) || decisions[0] {
		t.Fatalf("%d nodes decided, on %v", decided, decisions)
	}
	return decisions
}

// A conditional write solves consensus: all proposers decide on the same value.
func TestConsensusFromConditionalWrites(t *testing.T) {
	decisions := proposeConcurrently(t, func(ctx context.Context, n *testNode, value byte) error {
		_, err := n.takeLock(ctx, value, 0, uint16(value))
		return err
	})
	if len(decisions) != 1 {
		t.Errorf("the proposers decided on %v", decisions)
	}
}

// With plain writes the same proposers disagree, although the register is linearizable: the last writer wins,
// and overwrites a value that was already decided.
func TestConsensusNeedsConditionalWrites(t *testing.T) {
	decisions := proposeConcurrently(t, func(ctx context.Context, n *testNode, value byte) error {
		return n.forceLock(ctx, Monotonic, value, uint16(value))
	})
	if len(decisions) < 2 {
		t.Errorf("the proposers agreed on %v", decisions)
	}
}
