package membership

import (
	"context"
	"crypto/ed25519"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
	simnet "granary/sim/net"
)

// TestFirstLayout checks that a new cluster reports the nodes it still needs, and applies the first layout as
// soon as they have joined.
func TestFirstLayout(t *testing.T) {
	for seed := range uint64(4) {
		w := newTestCluster(t, seed, 3)
		says := func(m *machine, want string) {
			t.Helper()
			if got := m.c.NotReadyReason(); got != want {
				t.Errorf("%v misses %q, want %q", m, got, want)
			}
		}
		says(w.machines[1], "this node belongs to no cluster yet: run granary init or granary join")
		w.found(3, 0)
		w.run(10 * time.Second)
		says(w.machines[0], "2 more nodes needed: 1 of 3 storage nodes have joined")
		w.join(w.machines[1], w.machines[1].role())
		w.run(10 * time.Second)
		says(w.machines[0], "1 more node needed: 2 of 3 storage nodes have joined")
		says(w.machines[1], "1 more node needed: 2 of 3 storage nodes have joined")
		if _, err := w.machines[1].c.View(0); !errors.Is(err, ErrNoLayout) ||
			!strings.Contains(err.Error(), "1 more node") {
			t.Errorf("a view before the layout: %v", err)
		}
		err := w.on(w.machines[1], func(ctx context.Context, c *Cluster) error {
			_,
				err := c.LayoutChanger().ApplyStaged(ctx)
			return err
		})
		if !errors.Is(err, ErrNotReady) || !strings.Contains(err.Error(), "1 more node needed") {
			t.Errorf("apply of an incomplete cluster: %v", err)
		}
		w.join(w.machines[2], w.machines[2].role())
		w.within(500*time.Millisecond, func() bool {
			return w.agree(3) &&
				w.machines[2].c.LayoutNumber() == 1
		})
		for _, m := range w.machines {
			says(m, "")
			view, err := m.c.View(12345)
			if err != nil || len(view.Live) != 1 || len(view.ReadSet().Nodes) != 3 ||
				view.Live[0].Write != 2 {
				t.Errorf("%v: view %v, %v", m, view, err)
			}
			global, err := m.c.GlobalView()
			if err != nil || len(global.Live[0].Nodes) != 3 || len(global.Learners) != 0 {
				t.Errorf("%v: global view %v, %v", m, global, err)
			}
		}
	}
}

func TestMissingZones(t *testing.T) {
	w := newTestCluster(t, 1, 3)
	w.found(2, 2)
	role := w.machines[1].role()
	role.Zone = w.machines[0].role().Zone
	w.join(w.machines[1], role)
	w.run(5 * time.Second)
	want := "1 more zone needed: the storage nodes are in 1 of 2 zones; if one was given the wrong zone, run " +
		"granary layout assign NODE --zone ZONE"
	if got := w.machines[0].c.NotReadyReason(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	w.join(w.machines[2], w.machines[2].gateway())
	w.run(5 * time.Second)
	if w.machines[0].c.LayoutNumber() != 0 {
		t.Error("a gateway's zone counted")
	}
	w.must(w.machines[2], func(ctx context.Context, c *Cluster) error {
		role := w.machines[2].role()
		role.Node = c.env.Self()
		return c.LayoutChanger().StageRole(ctx, role)
	})
	w.within(10*time.Second, func() bool { return w.machines[0].c.LayoutNumber() == 1 })
}

func joinWith(token JoinToken, m *machine) func(context.Context, *Cluster) error {
	return func(ctx context.Context, c *Cluster) error { return c.Joiner().JoinWith(ctx, token, m.role()) }
}

func TestRefusedTokens(t *testing.T) {
	w := newTestCluster(t, 2, 4)
	w.found(4, 0)
	first, second := w.machines[0], w.machines[1]
	used := w.token(first)
	w.must(second, joinWith(used, second))
	expired := w.token(first)
	first.env.SetWallOffset(TokenTTL)
	wrongNode, wrongSecret := w.token(first), w.token(first)
	wrongNode.Node = simnet.NodeIDOf(w.machines[3].id)
	wrongSecret.Secret = make([]byte, ed25519.SeedSize)
	third := w.machines[2]
	for name, token := range map[string]JoinToken{
		"used":         used,
		"expired":      expired,
		"wrong node":   wrongNode,
		"wrong secret": wrongSecret,
	} {
		err := w.on(third, joinWith(token, third))
		if !errors.Is(err, rpc.ErrIdentity) || !strings.Contains(err.Error(), "the token was used") {
			t.Errorf("%s: %v", name, err)
		}
		if strings.Contains(err.Error(), token.String()) {
			t.Errorf("%s: the error tells the token: %v", name, err)
		}
		w.run(time.Second)
	}
	if err := w.on(third, joinWith(JoinToken{Addr: "x"}, third)); !errors.Is(err, ErrBadToken) {
		t.Errorf("half a token: %v", err)
	}
	if err := w.on(second, joinWith(w.token(first), second)); !errors.Is(err, ErrInCluster) {
		t.Errorf("a second join: %v", err)
	}
	if err := w.on(third, func(ctx context.Context, c *Cluster) error {
		_,
			err := c.Inviter().NewJoinToken(ctx)
		return err
	}); !errors.Is(err, ErrNoCluster) {
		t.Errorf("a token of an outsider: %v", err)
	}
	if n := len(first.c.docs.doc.memberIDs()); n != 2 {
		t.Errorf("%d members", n)
	}
}

// TestTokensAfterRestart checks that an unused token remains valid after a restart, and that a used or
// expired one does not.
func TestTokensAfterRestart(t *testing.T) {
	w := newTestCluster(t, 3, 3)
	w.found(3, 0)
	first := w.machines[0]
	used, unused := w.token(first), w.token(first)
	w.must(w.machines[1], joinWith(used, w.machines[1]))
	first.env.Kill()
	w.boot(first)
	if err := w.on(w.machines[2], joinWith(used, w.machines[2])); !errors.Is(err, rpc.ErrIdentity) {
		t.Errorf("the used token: %v", err)
	}
	w.run(time.Second)
	w.must(w.machines[2], joinWith(unused, w.machines[2]))
	w.token(first)
	first.env.Kill()
	w.boot(first)
	first.env.SetWallOffset(TokenTTL)
	w.run(5 * time.Second)
	first.env.Kill()
	w.boot(first)
	if len(first.c.inviter.tokens) != 0 {
		t.Errorf("%d tokens are left in the store", len(first.c.inviter.tokens))
	}
}

// TestTokensOfRestoredStore checks that a store restored from a backup rejects its tokens, since it cannot
// know which were used.
func TestTokensOfRestoredStore(t *testing.T) {
	w := newTestCluster(t, 3, 2)
	w.found(3, 0)
	first := w.machines[0]
	token := w.token(first)
	first.env.Kill()
	first.store = []byte("restored")
	w.boot(first)
	if err := w.on(w.machines[1], joinWith(token, w.machines[1])); !errors.Is(err, rpc.ErrIdentity) {
		t.Errorf("a token of the former store: %v", err)
	}
}

// TestJoinRequestSizeLimit checks that the largest honest join request is accepted, and that a larger one, or
// one with an overlong store ID, is rejected.
func TestJoinRequestSizeLimit(t *testing.T) {
	w := newTestCluster(t, 3, 2)
	w.found(3, 0)
	first, m := w.machines[0], w.machines[1]
	token, name := w.token(first), strings.Repeat("a", layout.NameMax)
	if first.c.inviter.permitCall(nodeIDFromSeed(token.Secret), methodJoin.Name(), joinBytesMax+1) {
		t.Error("a token may reserve any memory")
	}
	m.c.config.Self = MemberInfo{Addr: strings.Repeat("a", AddrMax), Name: strings.Repeat("a", NameMax)}
	join := func(ctx context.Context, c *Cluster) error {
		return c.Joiner().JoinWith(ctx, token, layout.Role{
			Zone: layout.ZoneName(name),
			Tags: slices.Repeat([]string{name}, layout.TagsMax),
		})
	}
	m.c.storeID = make([]byte, storeIDMax+1)
	if err := w.on(m, join); !errors.Is(err, ErrBadMember) {
		t.Errorf("a long id: %v", err)
	}
	m.c.storeID = m.c.storeID[1:]
	w.must(m, join)
}

func TestTokensMax(t *testing.T) {
	w := newTestCluster(t, 4, 1)
	w.found(1, 0)
	first := w.machines[0]
	many := make([]*machine, tokensMax+10)
	for i := range many {
		many[i] = first
	}
	refused := 0
	for _, err := range w.all(many, func(ctx context.Context, c *Cluster) error {
		_,
			err := c.Inviter().NewJoinToken(ctx)
		return err
	}) {
		if errors.Is(err, ErrManyTokens) {
			refused++
		} else if err != nil {
			t.Error(err)
		}
	}
	if refused != 10 || len(first.c.inviter.tokens) != tokensMax {
		t.Errorf("%d refused, %d outstanding", refused, len(first.c.inviter.tokens))
	}
	first.env.SetWallOffset(TokenTTL)
	w.token(first)
}

// TestBadRequestKeepsTheToken checks that an invalid join request does not consume the token.
func TestBadRequestKeepsTheToken(t *testing.T) {
	w := newTestCluster(t, 5, 2)
	w.found(2, 0)
	token, second := w.token(w.machines[0]), w.machines[1]
	role := second.role()
	role.Zone = ""
	if err := w.on(second, func(ctx context.Context, c *Cluster) error {
		return c.Joiner().JoinWith(ctx, token, role)
	}); !errors.Is(err, ErrUnsuitable) {
		t.Errorf("without a zone: %v", err)
	}
	w.must(second, joinWith(token, second))
}

// TestConcurrentJoins checks that several nodes can join concurrently, and that only one of two nodes with
// the same token succeeds.
func TestConcurrentJoins(t *testing.T) {
	for seed := range uint64(8) {
		w := newTestCluster(t, seed, 5)
		w.found(3, 0)
		shared, own := w.token(w.machines[0]), w.token(w.machines[0])
		errs := w.all(w.machines[1:4], func(ctx context.Context, c *Cluster) error {
			if c.env.Self() == simnet.NodeIDOf(w.machines[3].id) {
				return c.Joiner().JoinWith(ctx, own, w.machines[3].role())
			}
			return c.Joiner().JoinWith(ctx, shared, w.machines[1].role())
		})
		if errs[2] != nil || (errs[0] == nil) == (errs[1] == nil) {
			t.Fatalf("seed %d: %v", seed, errs)
		}
		loser := errs[0]
		if loser == nil {
			loser = errs[1]
		}
		if !errors.Is(loser, ErrTokenRefused) && !errors.Is(loser, rpc.ErrIdentity) &&
			!errors.Is(loser, rpc.ErrRefused) {
			t.Errorf("seed %d: the loser gets %v", seed, loser)
		}
		w.within(time.Minute, func() bool { return w.machines[0].c.LayoutNumber() == 1 })
		if n := len(w.machines[0].c.docs.doc.memberIDs()); n != 3 {
			t.Errorf("seed %d: %d members", seed, n)
		}
	}
}

// TestTwoJoinsOfOneNode checks that only one of two concurrent joins by the same node succeeds.
func TestTwoJoinsOfOneNode(t *testing.T) {
	w := newTestCluster(t, 6, 2)
	w.found(2, 0)
	tokens := []JoinToken{w.token(w.machines[0]), w.token(w.machines[0])}
	second := w.machines[1]
	next := 0
	errs := w.all([]*machine{second, second}, func(ctx context.Context, c *Cluster) error {
		next++
		return c.Joiner().JoinWith(ctx, tokens[next-1], second.role())
	})
	if (errs[0] == nil) == (errs[1] == nil) || !errors.Is(errors.Join(errs...), ErrInCluster) {
		t.Errorf("got %v", errs)
	}
}

// visitor replaces machine m by an endpoint with another identity, and calls f with it.
func (tc *testCluster) visitor(m *machine, as rpc.Identity,
	f func(ctx context.Context, ep *rpc.Endpoint, to rt.NodeID)) {
	tc.t.Helper()
	m.env.Kill()
	env := tc.s.NewEnv(simnet.NodeIDOf(as), "visitor")
	tr, err := tc.net.NewTransport(env, m.name, as)
	if err != nil {
		tc.t.Fatal(err)
	}
	host, done := tc.machines[0], false
	addr := host.c.config.Self.Addr
	env.Go("visit", func() {
		cfg := rpc.DefaultConfig()
		cfg.Feature = uint32(LevelMax)
		cfg.Clock = host.c.clock
		ep := rpc.New(env, tr, cfg)
		ep.SetHooks(rpc.Hooks{Route: func(rt.NodeID) (rpc.Route, bool) {
			return rpc.Route{Addr: addr},
				true
		}})
		ep.Start()
		f(env.Background(), ep, simnet.NodeIDOf(host.id))
		done = true
	})
	tc.within(10*time.Minute, func() bool { return done })
	env.Kill()
}

type nothing struct{}

// TestUnknownKeyIsRefused checks that an unknown key fails the handshake (invariant 1).
func TestUnknownKeyIsRefused(t *testing.T) {
	w := newTestCluster(t, 7, 2)
	w.found(1, 0)
	w.visitor(w.machines[1], rpc.Identity{Seed: [32]byte{99}},
		func(ctx context.Context, ep *rpc.Endpoint, to rt.NodeID) {
			_, err := methodJoin.Call(ctx, ep, to, &joinRequest{})
			if !errors.Is(err, rpc.ErrIdentity) {
				t.Errorf("got %v", err)
			}
		})
	if n := w.machines[0].ep.Stats().Connections; n != 0 {
		t.Errorf("%d connections", n)
	}
}

// TestTokenKeyMayOnlyJoin checks that a token's key may only connect and call cluster.join with a valid
// proof, and that its connection is closed when the token expires (invariant 1).
func TestTokenKeyMayOnlyJoin(t *testing.T) {
	w := newTestCluster(t, 8, 2)
	w.found(1, 0)
	host := w.machines[0]
	token := w.token(host)
	as := rpc.Identity{Seed: [32]byte(token.Secret)}
	w.visitor(w.machines[1], as, func(ctx context.Context, ep *rpc.Endpoint, to rt.NodeID) {
		for _, name := range []string{"cluster.gossip", "cluster.apply", "cluster.holds", "table.write",
			"unknown"} {
			method := rpc.NewMethod[nothing, nothing](name, rpc.Meta)
			if _, err := method.Call(ctx, ep, to, &nothing{}); !errors.Is(err, rpc.ErrRefused) {
				t.Errorf("%s: %v", name, err)
			}
		}
		req := &joinRequest{Node: rt.NodeID{5}, Member: MemberInfo{Addr: "x"}, Proof: []byte("no proof")}
		if _, err := methodJoin.Call(ctx, ep, to, req); !errors.Is(err, ErrTokenRefused) {
			t.Errorf("without a proof: %v", err)
		}
		if !ep.Connected(to) || len(host.c.inviter.tokens) != 1 {
			t.Errorf("connected %v, %d tokens", ep.Connected(to), len(host.c.inviter.tokens))
		}
		host.env.SetWallOffset(TokenTTL)
		if _, err := methodJoin.Call(ctx, ep, to, req); !errors.Is(err, rpc.ErrRefused) {
			t.Errorf("after the token expired: %v", err)
		}
		ep.Close()
	})
	w.run(disconnectDelay + 10*time.Second)
	if n := host.ep.Stats().Connections; n != 0 || len(host.c.inviter.tokens) != 0 {
		t.Errorf("%d connections and %d tokens are left", n, len(host.c.inviter.tokens))
	}
}

// TestRemovedNodeIsRejected checks that every member that learns of a removal disconnects and rejects the
// node, and that its key can never rejoin (invariant 2).
func TestRemovedNodeIsRejected(t *testing.T) {
	for seed := range uint64(4) {
		w := newTestCluster(t, seed, 4)
		w.form(3)
		gone := w.machines[3]
		w.join(gone, gone.gateway())
		w.within(time.Minute, func() bool { return w.agree(4) })
		id := simnet.NodeIDOf(gone.id)
		remove := func(node rt.NodeID) func(context.Context, *Cluster) error {
			return func(ctx context.Context, c *Cluster) error { return c.Remover().RemoveEmptyMember(ctx, node) }
		}
		if err := w.on(w.machines[1], remove(simnet.NodeIDOf(w.machines[0].id))); !errors.Is(err, ErrHasData) {
			t.Errorf("removal of a storage node: %v", err)
		}
		if err := w.on(w.machines[1], remove(rt.NodeID{1})); !errors.Is(err, ErrNotMember) {
			t.Errorf("removal of nobody: %v", err)
		}
		// At the same moment the node announces another name, by a clock that is ahead.
		gone.env.SetWallOffset(30 * time.Second)
		gone.c.config.Self.Name = "new name"
		errs := w.all([]*machine{gone, w.machines[1]}, func(ctx context.Context, c *Cluster) error {
			if c == gone.c {
				return c.AnnounceSelf(ctx)
			}
			return c.Remover().RemoveEmptyMember(ctx, id)
		})
		if errors.Join(errs...) != nil {
			t.Fatal(errs)
		}
		w.within(time.Minute, func() bool { return w.agree(3) && w.machines[0].c.docs.doc.isRemoved(id) })
		w.run(5 * time.Second)
		if why := gone.c.NotReadyReason(); !gone.c.Status().Removed || !strings.Contains(why, "was removed") {
			t.Errorf("seed %d: the removed node does not know of it: %q", seed, why)
		}
		for _, m := range w.machines[:3] {
			if m.c.AllowsConnection(id) || m.ep.Connected(id) {
				t.Errorf("seed %d: %v is still connected with it", seed, m)
			}
		}
		for _, m := range w.machines[:3] {
			err := w.on(gone, func(ctx context.Context, c *Cluster) error {
				return c.gossip.gossipWith(ctx, simnet.NodeIDOf(m.id), true)
			})
			if err == nil {
				t.Errorf("seed %d: %v answers it", seed, m)
			}
		}
		stage := func(ctx context.Context, c *Cluster) error {
			role := gone.role()
			role.Node = id
			return c.LayoutChanger().StageRole(ctx, role)
		}
		if err := w.on(w.machines[2], stage); !errors.Is(err, ErrNotMember) {
			t.Errorf("a role for it: %v", err)
		}
		w.checkNoReturn(id, gone)
	}
}

// checkNoReturn checks that machine 0 refuses a removed key that comes with a valid token, and keeps the
// token.
func (tc *testCluster) checkNoReturn(id rt.NodeID, gone *machine) {
	tc.t.Helper()
	token := tc.token(tc.machines[0])
	key := nodeIDFromSeed(token.Secret)
	seed := ed25519.NewKeyFromSeed(gone.id.Seed[:])
	role := gone.role()
	role.Node = id
	req := &joinRequest{
		Node:   id,
		Member: MemberInfo{Addr: "x"},
		Role:   role,
		Proof:  ed25519.Sign(seed, joinProofMessage(key, id)),
	}
	err := tc.on(tc.machines[0], func(ctx context.Context, c *Cluster) error {
		_,
			err := c.inviter.handleJoin(ctx, key, req)
		return err
	})
	if !errors.Is(err, ErrRemoved) || len(tc.machines[0].c.inviter.tokens) != 1 {
		tc.t.Errorf("a removed key joins again: %v", err)
	}
}

func TestFounderCannotBeRemovedBeforeLayout(t *testing.T) {
	w := newTestCluster(t, 9, 2)
	w.found(2, 0)
	w.join(w.machines[1], w.machines[1].gateway())
	err := w.on(w.machines[1], func(ctx context.Context, c *Cluster) error {
		return c.Remover().RemoveEmptyMember(ctx, c.docs.doc.Founder)
	})
	if !errors.Is(err, ErrFounder) {
		t.Errorf("got %v", err)
	}
}
