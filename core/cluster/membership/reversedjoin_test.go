package membership

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"granary/core/lib/hlc"
	"granary/core/lib/kv/memkv"
	"granary/core/lib/rpc"
	"granary/sim/sched"
)

// newInvitingCluster returns five machines, of which the first three form a cluster.
func newInvitingCluster(t *testing.T, mutants ...string) *testCluster {
	w := newTestCluster(t, 48, 5, mutants...)
	w.form(3)
	return w
}

// restartAtLevel restarts all machines with a program that supports the given feature level.
func (tc *testCluster) restartAtLevel(level FeatureLevel) {
	tc.level = level
	for _, m := range tc.machines {
		tc.powerCycle(m)
	}
}

func (tc *testCluster) powerCycle(m *machine) {
	m.env.Kill()
	tc.boot(m)
}

// tokenAt returns a token for a reversed join. It lacks the inviter's address, so the joiner cannot dial that.
func (tc *testCluster) tokenAt(inviter, joiner *machine) (token JoinToken) {
	tc.t.Helper()
	tc.must(inviter, func(ctx context.Context, c *Cluster) (err error) {
		token, err = c.Inviter().NewJoinTokenAt(ctx, joiner.ep.Addr())
		return err
	})
	token.Addr = "nowhere"
	return token
}

func (tc *testCluster) expectError(want error, m *machine, f func(context.Context, *Cluster) error) {
	tc.t.Helper()
	if err := tc.on(m, f); !errors.Is(err, want) {
		tc.t.Fatalf("%v: got %v, want %v", m, err, want)
	}
}

func connectTo(m *machine) func(context.Context, *Cluster) error {
	return func(ctx context.Context, c *Cluster) error {
		_, err := c.Joiner().ConnectToNewMember(ctx, m.env.Self(), m.ep.Addr())
		return err
	}
}

func TestReversedJoinUsesItsTokenOnce(t *testing.T) {
	w := newInvitingCluster(t)
	inviter, joiner := w.machines[0], w.machines[3]
	unused, token := w.tokenAt(inviter, joiner), w.tokenAt(inviter, joiner)
	w.powerCycle(inviter)

	otherInviter, otherSecret := token, token
	otherInviter.Node = w.machines[1].env.Self()
	otherSecret.Secret = make([]byte, len(token.Secret))
	w.expectError(rpc.ErrIdentity, joiner, joinWith(otherInviter, joiner))
	w.expectError(ErrInviterAbsent, joiner, joinWith(otherSecret, joiner))

	w.must(joiner, joinWith(token, joiner))
	if p := joiner.c.docs.doc.progressOf(joiner.env.Self()); p.Generation != 1 {
		t.Errorf("a quorum knew no earlier store, but the generation is %d", p.Generation)
	}

	w.powerCycle(inviter)
	w.restore(joiner, memkv.NewDiskImage())
	w.expectError(ErrInviterAbsent, joiner, joinWith(token, joiner))
	inviter.env.SetWallOffset(TokenTTL)
	w.expectError(ErrInviterAbsent, joiner, joinWith(unused, joiner))
}

// An inviter without a quorum waits for its voters first. A join that is cancelled meanwhile keeps its token.
func TestCancelledReversedJoinKeepsItsToken(t *testing.T) {
	w := newInvitingCluster(t)
	inviter, joiner := w.machines[0], w.machines[3]
	token := w.tokenAt(inviter, joiner)
	w.machines[1].env.Kill()
	w.machines[2].env.Kill()

	w.expectError(context.Canceled, joiner, func(ctx context.Context, c *Cluster) error {
		ctx, cancel := c.env.WithCancel(ctx)
		joiner.env.Go("interrupt", func() {
			_ = c.env.Sleep(ctx, carrierInterval+voterRetryDelay/2)
			cancel()
		})
		return c.Joiner().JoinWith(ctx, token, joiner.role())
	})
	w.run(time.Minute)
	w.must(joiner, joinWith(token, joiner))
}

func TestTokenWithLongestAddressPassesCheck(t *testing.T) {
	w := newInvitingCluster(t)
	w.must(w.machines[0], func(ctx context.Context, c *Cluster) error {
		token, err := c.Inviter().NewJoinTokenAt(ctx, strings.Repeat("a", AddrMax))
		if err != nil {
			return err
		}
		key := tokenKey(nodeIDFromSeed(token.Secret))
		_, err = CheckRecord(key, w.machines[0].image.Reader().Get(key))
		return err
	})
}

// A stranger at the invited address accepts every carrier. It then stays silent, or presents a key of its own or that
// of another token. The inviter serves it in no case, and the invited node can still join.
func TestStrangerAtTheInvitedAddress(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("membership: a carrier serves any admitted key") {
		w := newInvitingCluster(t, mutant)
		inviter, joiner := w.machines[0], w.machines[3]
		token, other := w.tokenAt(inviter, joiner), w.token(inviter)

		isServed := false
		w.must(joiner, func(ctx context.Context, c *Cluster) error {
			defer c.joiner.admitCarriers(token)()
			for _, as := range []*rpc.Identity{nil, &joiner.id, {Seed: [32]byte(other.Secret)}} {
				conn, err := c.joiner.awaitedInviter.Load().carriers.Get(ctx)
				if err != nil {
					return err
				}
				if as != nil {
					conn, err = c.inviter.transport.DialOver(conn, rpc.Target{Peer: token.Node, As: as})
				}
				if err == nil {
					n, _ := conn.Read(make([]byte, 1)) // an endpoint begins with its hello
					isServed = isServed || n > 0
				}
			}
			return nil
		})
		if isServed != (mutant != "") {
			t.Errorf("mutant %q: the stranger was served: %v", mutant, isServed)
		}
		w.must(joiner, joinWith(token, joiner))
	}
}

// Either side loses power at any moment of the join. It can be repeated with the same token unless that was used.
func TestInterruptedReversedJoin(t *testing.T) {
	outcomes := map[bool]int{}
	for delay := time.Duration(0); delay < 200*time.Millisecond; delay += 10 * time.Millisecond {
		for _, victim := range []int{0, 3} {
			w := newInvitingCluster(t)
			w.commit = 10 * time.Millisecond
			inviter, joiner := w.machines[0], w.machines[3]
			token := w.tokenAt(inviter, joiner)
			joiner.env.Go("join", func() {
				_ = joiner.c.Joiner().JoinWith(joiner.env.Background(), token, joiner.role())
			})
			w.run(carrierInterval + delay)
			w.powerCycle(w.machines[victim])

			err := w.on(joiner, joinWith(token, joiner))
			if errors.Is(err, ErrInCluster) {
				continue
			}
			needsNewToken := err != nil && len(inviter.c.inviter.tokens) == 0
			outcomes[needsNewToken]++
			if needsNewToken {
				err = w.on(joiner, joinWith(w.tokenAt(inviter, joiner), joiner))
			}
			if err != nil {
				t.Fatalf("machine %d lost power after %v: %v", victim, delay, err)
			}
			w.within(time.Minute, func() bool { return w.agree(4) })
		}
	}
	if len(outcomes) != 2 {
		t.Errorf("the interruptions were all before or all after the use of the token: %v", outcomes)
	}
}

// A node loses its store, and rejoins through an isolated member that has missed its first join. Unlike in
// TestRejoinThroughIsolatedMember, it is admitted, so its new store must not pass for its first.
func TestReversedJoinWithoutQuorum(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("membership: a reversed join assumes no earlier store") {
		w := newInvitingCluster(t, mutant)
		others := w.machines[:2]
		inviter := w.machines[2]
		added := w.machines[3]
		inviter.env.Kill()
		w.join(added, added.role())
		w.run(10 * time.Second)
		for _, m := range others {
			m.env.Kill()
		}
		w.restore(added, memkv.NewDiskImage())
		w.boot(inviter)

		w.must(added, joinWith(w.tokenAt(inviter, added), added))
		if p := added.c.docs.doc.progressOf(added.env.Self()); p.IsReplacement() != (mutant == "") {
			t.Errorf("mutant %q: the new store has generation %d", mutant, p.Generation)
		}
		if mutant != "" {
			continue
		}

		for _, m := range others {
			w.boot(m)
		}
		w.within(time.Minute, func() bool { return w.agree(4) })
		if !others[0].c.docs.doc.listsStore(added.env.Self(), added.store) {
			t.Error("the members that knew the first store have not accepted the new one")
		}
	}
}

// A member has missed an upgrade and a join, and all the members that it knows are gone.
func TestConnectToNewMember(t *testing.T) {
	w := newTestCluster(t, 48, 5)
	w.form(3)
	w.restartAtLevel(LevelMax + 1)
	founder := w.machines[0]
	absent := w.machines[2]
	added := w.machines[3]
	stranger := w.machines[4]

	absent.env.Kill()
	w.must(founder, func(ctx context.Context, c *Cluster) error {
		return c.updateDocument(ctx,
			func(document, hlc.Stamp) (document, error) { return document{Level: LevelMax + 1}, nil })
	})
	w.join(added, added.role())
	founder.env.Kill()
	w.machines[1].env.Kill()
	w.boot(absent)
	absent.c.OnChange(func() {
		if doc := absent.c.docs.doc; doc.isMember(added.env.Self()) && doc.Level != LevelMax+1 {
			t.Error("a document was merged before its feature level was recorded")
		}
	})

	w.expectError(ErrNoCluster, stranger, connectTo(added))
	w.expectError(rpc.ErrIdentity, absent, connectTo(stranger))
	w.must(absent, connectTo(added))
	w.within(time.Minute, func() bool { return added.ep.Connected(absent.env.Self()) })

	w.must(absent, func(ctx context.Context, c *Cluster) error {
		return c.updateDocument(ctx, func(document, hlc.Stamp) (document, error) {
			return document{Members: memberMap{}.JoinKey(added.env.Self(), memberEntry{Removed: true})}, nil
		})
	})
	w.expectError(ErrRemoved, absent, connectTo(added))
}
