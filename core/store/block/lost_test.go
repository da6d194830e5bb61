package block_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/repair"
	"granary/sim/sched"
)

// clusterWithLostBlock is a cluster in which the replicas of a block, all but the last two nodes, have lost
// it: only the reference is there. The last two nodes hold nothing.
func clusterWithLostBlock(t *testing.T, o sched.Options) (c *testCluster, data []byte) {
	c, data = newTestCluster(t, 5, o), some(1, 4000)[0]
	h := block.HashOf(data)
	var ids []rt.NodeID
	for _, n := range c.nodes[:3] {
		ids = append(ids, n.ID)
	}
	c.View = migration.View{Layout: 1, Live: []layout.QuorumSet{layout.MajorityQuorumSet(1, ids)}}
	if err := c.nodes[0].put(data, 1); err != nil {
		t.Fatal(err)
	}
	c.Run(time.Minute)
	for _, n := range c.nodes[:3] {
		n.must(func(ctx context.Context, s *testStore) error { return s.disk.Remove(ctx, h) })
		n.must(func(_ context.Context, s *testStore) error { s.Local.ReportCorruption(h); return nil })
	}
	c.Run(10 * time.Second)
	for _, n := range c.nodes[:3] {
		n.wantMissing(1)
		if lost := n.lost(); len(lost) != 1 || lost[0].Hash != h || lost[0].MarkedLost ||
			len(lost[0].Refs) != 1 || lost[0].Refs[0].Key != "key" {
			t.Fatalf("%s lists %+v", n.Name, lost)
		}
	}
	return c, data
}

// lost lists the lost blocks that the node knows.
func (tn *testNode) lost() (list []repair.LostBlock) {
	tn.c.T.Helper()
	tn.must(func(_ context.Context, s *testStore) (err error) {
		list, err = s.ListLost(block.Hash{})
		return err
	})
	return list
}

// markLost marks a block lost, and returns why that was not done.
func (tn *testNode) markLost(hash block.Hash) (why error) {
	tn.c.T.Helper()
	err := tn.do(func(ctx context.Context, s *testStore) error {
		whys, err := s.MarkLost(ctx, []block.Hash{hash})
		if err == nil {
			why = whys[0]
		}
		return err
	})
	return errors.Join(why, err)
}

// missing counts the blocks that the node waits for.
func (tn *testNode) missing() (n int64) {
	tn.c.T.Helper()
	tn.must(func(_ context.Context, s *testStore) (err error) {
		n, err = s.Local.Index.Repairs.CountMissing(0, 0xffff)
		return err
	})
	return n
}

func (tn *testNode) read(hash block.Hash) error {
	return tn.do(func(ctx context.Context, s *testStore) error {
		buf, err := s.Get(ctx, hash, block.SizeMax)
		if err == nil {
			buf.Release()
		}
		return err
	})
}

// A block marked lost no longer counts as missing on any node, including one that takes over its references
// later or restarts. Reading it returns ErrLost. No data is deleted, and uploading the same content restores
// the block everywhere.
func TestMarkLost(t *testing.T) {
	c, data := clusterWithLostBlock(t, sched.Options{Seed: 1, Shuffle: true, YieldPerMille: 30})
	h := block.HashOf(data)
	a := c.nodes[0]
	late := c.nodes[3]
	if err := a.read(h); err == nil || errors.Is(err, block.ErrLost) {
		t.Errorf("before it was marked lost: %v", err)
	}
	if err := a.markLost(h); err != nil {
		t.Fatal(err)
	}
	c.Run(time.Minute)
	a.crash()
	a.boot()
	c.View.Live = append(c.View.Live, layout.MajorityQuorumSet(1, []rt.NodeID{a.ID, late.ID, c.nodes[4].ID}))
	c.Run(5 * time.Minute)
	for _, n := range c.nodes {
		if n.refers(h) != 1 {
			t.Errorf("%s has %d references", n.Name, n.refers(h))
		}
		if lost := n.lost(); n.missing() != 0 || len(lost) != 1 || !lost[0].MarkedLost {
			t.Errorf("%s waits for %d blocks, and lists %+v", n.Name, n.missing(), lost)
		}
		if err := n.read(h); !errors.Is(err, block.ErrLost) {
			t.Errorf("%s reads it: %v", n.Name, err)
		}
	}
	if err := a.put(data, 2); err != nil {
		t.Fatal(err)
	}
	c.Run(5 * time.Minute)
	c.wantAll(data)
	for _, n := range c.nodes {
		if lost := n.lost(); len(lost) != 0 {
			t.Errorf("%s lists %+v", n.Name, lost)
		}
	}
}

// MarkLost fails if a member does not respond or a disk is offline, since either may hold the block.
func TestMarkLostNeedsEveryAnswer(t *testing.T) {
	c, data := clusterWithLostBlock(t, sched.Options{Seed: 2})
	h := block.HashOf(data)
	a := c.nodes[0]
	other := c.nodes[4]
	other.crash()
	if err := a.markLost(h); err == nil || errors.Is(err, block.ErrLost) {
		t.Errorf("with a member down: %v", err)
	}
	other.boot()
	other.disk.Dead = true
	c.Run(time.Minute)
	if err := a.markLost(h); !errors.Is(err, block.ErrDisk) {
		t.Errorf("with a disk out of use: %v", err)
	}
	other.disk.Dead = false
	for _, n := range c.nodes[:3] {
		n.wantMissing(1)
	}
	if err := a.markLost(h); err != nil {
		t.Error(err)
	}
	if err := a.markLost(block.HashOf([]byte("nobody's"))); err == nil {
		t.Error("an unreferenced block was marked lost")
	}
}

// A block is not lost if a former replica, which is in no current layout, still has its file.
func TestStoryFormerOwnerHasTheBlock(t *testing.T) {
	caught(t, "block: marked lost without asking all", func(t *testing.T, o sched.Options) (bad int) {
		c, data := clusterWithLostBlock(t, o)
		h := block.HashOf(data)
		a := c.nodes[0]
		former := c.nodes[4]
		former.must(func(ctx context.Context, s *testStore) error {
			return s.disk.Write(ctx, h, append(append([]byte(nil), data...), 0))
		})
		if a.markLost(h) == nil {
			bad++
		}
		return bad
	})
}

// When the file of a block marked lost reappears, its node clears the mark, and a node that takes over the
// references waits for the block again.
func TestStoryMarkedLostAndFound(t *testing.T) {
	const mutant = "block: a lost mark stays"
	caught(t, mutant, func(t *testing.T, o sched.Options) (bad int) {
		c, data := clusterWithLostBlock(t, o)
		h := block.HashOf(data)
		a := c.nodes[0]
		b := c.nodes[1]
		late := c.nodes[3]
		if err := a.markLost(h); err != nil {
			t.Fatal(err)
		}
		c.Run(time.Minute)
		for _, n := range []*testNode{a, c.nodes[2]} {
			n.Jobs.Find(repair.ResyncJob).Pause()
		}
		b.must(func(ctx context.Context, s *testStore) error {
			err := s.disk.Write(ctx, h, append(append([]byte(nil), data...), 0))
			s.StartScrub()
			return err
		})
		c.Run(5 * time.Minute)
		if !b.holds(h) {
			t.Fatal("what turned up was not adopted")
		}
		b.crash() // before anybody else has it
		c.View.Live = append(c.View.Live, layout.MajorityQuorumSet(1, []rt.NodeID{late.ID}))
		c.Run(5 * time.Minute)
		if late.refers(h) != 1 {
			t.Fatal("the references were not taken over")
		}
		if late.missing() != 1 {
			bad++
		}
		return bad
	})
}
