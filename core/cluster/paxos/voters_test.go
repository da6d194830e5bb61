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
		err := h.registers.Store.Update(ctx, func(w kv.Writer) error { g.Put(w); return nil })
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

// A voter that was restored from an old image has forgotten its votes, and does not know that yet. If its transfer
// counted, a register that it decided together with one other voter could be left behind.
func TestUnverifiedVoterTransfersNothing(t *testing.T) {
	for isUnverified, want := range map[bool]error{false: nil, true: migration.ErrSyncing} {
		c := newTestCluster(t, 5)
		c.view = migration.View{
			Layout: 2,
			Live:   []layout.QuorumSet{c.voters(1, c.homes[:3]...), c.voters(2, c.homes[3:]...)},
		}
		h := c.homes[0]
		c.guard(h, migration.Guard{Newest: 2, Since: 1, Synced: 1, Unverified: isUnverified})
		c.do(h, func(ctx context.Context) {
			if err := h.registers.TransferToNewVoters(ctx); !errors.Is(err, want) {
				t.Errorf("unverified %v: %v, want %v", isUnverified, err, want)
			}
		})
	}
}

// replaceVoters migrates from the first three nodes to the other two. The first node takes no part in it.
func (c *testCluster) replaceVoters() {
	newer := c.voters(2, c.homes[3:]...)
	c.view = migration.View{Layout: 2, Live: []layout.QuorumSet{c.view.Live[0], newer}}
	for _, h := range c.homes[1:3] {
		c.guard(h, migration.Guard{Newest: 2})
		c.do(h, func(ctx context.Context) { c.check(h.registers.TransferToNewVoters(ctx)) })
	}
	c.view = migration.View{Layout: 2, Live: []layout.QuorumSet{newer}}
}

// startInterruptedChange lets the first of three voters propose a value, and calls interrupt between the two phases.
// The error of the change is stored in result.
func (c *testCluster) startInterruptedChange(interrupt func(context.Context), result *error) {
	c.view = migration.View{Layout: 1, Live: []layout.QuorumSet{c.voters(1, c.homes[:3]...)}}
	h := c.homes[0]
	h.env.Go("proposer", func() {
		// An earlier ballot makes the second one higher than the first ballot of any other node.
		ctx := h.env.Background()
		_, err := h.registers.Change(ctx, "name", func([]byte) ([]byte, error) { return nil, nil })
		c.check(err)
		_, *result = h.registers.Change(ctx, "name", func([]byte) ([]byte, error) {
			interrupt(ctx)
			return []byte("interrupted"), nil
		})
	})
	c.run(2 * time.Second)
}

// A voter is cut off when it alone has accepted its proposal, and is replaced. When it becomes a voter again, that
// proposal must not override what the others have decided meanwhile.
func TestReturningVoterOverridesNoDecision(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: promises not transferred") {
		c := newTestCluster(t, 5, mutant)
		former := c.homes[0]
		c.startInterruptedChange(func(context.Context) { c.check(c.model.Isolate(former.name)) }, new(error))
		c.run(changeTimeout)
		c.replaceVoters()
		if got, err := c.decide(c.homes[3], "decided"); got != "decided" || err != nil {
			t.Fatal(got, err)
		}

		c.check(c.model.EndIsolation(former.name))
		c.run(time.Minute)
		c.view = migration.View{Layout: 3, Live: []layout.QuorumSet{c.view.Live[0], c.voters(3, former)}}
		if got, err := c.decide(c.homes[3], "other"); err != nil || (got == "decided") != (mutant == "") {
			t.Errorf("mutant %q: the register has %q, %v", mutant, got, err)
		}
	}
}

// A ballot was promised by the old voters, and its value is sent only after the new ones have decided another.
func TestBallotOutlastsItsVoters(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: promises not transferred") {
		c := newTestCluster(t, 5, mutant)
		var result error
		c.startInterruptedChange(func(ctx context.Context) { _ = c.homes[0].env.Sleep(ctx, 6*time.Second) }, &result)
		c.replaceVoters()
		if got, err := c.decide(c.homes[3], "decided"); got != "decided" || err != nil {
			t.Fatal(got, err)
		}

		c.run(changeTimeout)
		if (result != nil) != (mutant == "") {
			t.Errorf("mutant %q: the interrupted change has ended with %v", mutant, result)
		}
	}
}

// TestLostVoter checks that a voter that lost its store does not vote until it has copied the other voters'
// states. Otherwise a majority that includes it could decide a second value (invariant 5).
func TestLostVoter(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("register: a lost store votes") {
		c := newTestCluster(t, 6, mutant)
		a := c.homes[0]
		b := c.homes[1]
		late := c.homes[2]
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
