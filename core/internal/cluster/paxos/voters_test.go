package paxos

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/kv/memkv"
	"granary/core/rt"
	"granary/sim/sched"
)

// decide sets a register to a value unless it has one, and returns the decided value.
func (c *testCluster) decide(h *testNode, value string) (decided string, err error) {
	c.do(h, func(ctx context.Context) {
		var raw []byte
		raw, err = h.registers.Decide(ctx, "name", []byte(value))
		decided = string(raw)
	})
	return decided, err
}

func (c *testCluster) guard(h *testNode, g migration.Guard) {
	c.do(h, func(ctx context.Context) {
		err := h.registers.store.Update(ctx, func(w kv.Writer) error { g.Put(w); return nil })
		if err != nil {
			c.t.Error(err)
		}
	})
}

func (c *testCluster) voters(version uint64, homes ...*testNode) layout.QuorumSet {
	var ids []rt.NodeID
	for _, h := range homes {
		ids = append(ids, h.env.Self())
	}
	return layout.MajorityQuorumSet(version, ids)
}

// TestTransfer checks that decided values survive a layout change that replaces all voters, provided that the
// old voters transfer their registers before they are retired (invariant 4).
func TestTransfer(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: registers not transferred") {
		c := newTestCluster(t, 5, mutant)
		old, newer := c.voters(1, c.homes[:3]...), c.voters(2, c.homes[3:]...)
		c.view = migration.View{Layout: 1, Live: []layout.QuorumSet{old}}
		if got, err := c.decide(c.homes[0], "first"); got != "first" || err != nil {
			t.Fatal(got, err)
		}
		c.view = migration.View{Layout: 2, Live: []layout.QuorumSet{old, newer}}
		for _, h := range c.homes[:2] {
			c.guard(h, migration.Guard{Newest: 2})
			c.do(h, func(ctx context.Context) {
				if err := h.registers.TransferToNewVoters(ctx); err != nil {
					t.Errorf("mutant %q: %v", mutant, err)
				}
			})
		}
		c.view = migration.View{Layout: 2, Live: []layout.QuorumSet{newer}}
		got, err := c.decide(c.homes[3], "second")
		if err != nil || (got == "first") != (mutant == "") {
			t.Errorf("mutant %q: decided %q, %v", mutant, got, err)
		}
		c.view = migration.View{Layout: 1, Live: []layout.QuorumSet{old}}
		if got, err := c.decide(c.homes[2], "late"); !errors.Is(err, migration.ErrOldLayout) {
			t.Errorf("mutant %q: with the old voters alone: %q, %v", mutant, got, err)
		}
	}
}

// TestLostVoter checks that a voter that lost its store does not vote until it has copied the other voters'
// states. Otherwise a majority that includes it could decide a second value (invariant 5).
func TestLostVoter(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("register: a lost store votes") {
		c := newTestCluster(t, 6, mutant)
		a, b, late := c.homes[0], c.homes[1], c.homes[2]
		c.view = migration.View{Layout: 1, Live: []layout.QuorumSet{c.voters(1, a, b, late)}}
		late.env.Kill()
		if got, err := c.decide(a, "first"); got != "first" || err != nil {
			t.Fatal(got, err)
		}
		b.env.Kill()
		b.image = memkv.NewDiskImage()
		c.boot(b)
		c.run(time.Second)
		c.guard(b, migration.Guard{Newest: 1, Replacement: true})
		a.env.Kill()
		c.boot(late)
		c.run(time.Second)
		c.guard(late, migration.Guard{Newest: 1, Synced: 1})
		got, err := c.decide(late, "second")
		if forgot := err == nil && got == "second"; forgot != (mutant != "") {
			t.Errorf("mutant %q: decided %q, %v", mutant, got, err)
		}
		if mutant != "" {
			continue
		}
		if !errors.Is(err, quorum.ErrUnavailable) {
			t.Errorf("one voter of three with its votes: %v", err)
		}
		c.boot(a)
		c.run(time.Second)
		for _, from := range []*testNode{a, late} {
			c.do(b, func(ctx context.Context) {
				if err := b.registers.CopyVotesFrom(ctx, from.env.Self(), migration.SourceRequirement{}); err != nil {
					t.Error(err)
				}
			})
		}
		c.guard(b, migration.Guard{Newest: 1, Synced: 1})
		a.env.Kill()
		if got, err := c.decide(late, "third"); got != "first" || err != nil {
			t.Errorf("after it copied the votes: %q, %v", got, err)
		}
	}
}
