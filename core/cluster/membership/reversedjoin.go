package membership

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/zeebo/blake3"

	"granary/core/lib/link"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// In a reversed join, the inviter dials the new node. That connection is only a carrier: inside it, the new node makes
// the same handshake and the same call as in any other join. See "Reversed joins" in DESIGN.md.

const (
	// carrierInterval is the pause between an inviter's attempts to connect to the new node.
	carrierInterval = 2 * time.Second
	// carrierTimeout limits the dial of a carrier; see rpc.Target.Timeout. The handshake inside it gets the limit of
	// the slowest path, because the two nodes have not measured theirs yet.
	carrierTimeout = 5 * time.Second
)

// NewJoinTokenAt issues a single-use join token for a node that has an open port at addr, but may be unable to dial any
// member. This node dials addr until the token is used or expires, and resumes that after a restart.
//
// Errors: ErrNoCluster, ErrBadMember, ErrManyTokens, store errors.
func (i *Inviter) NewJoinTokenAt(ctx context.Context, addr string) (JoinToken, error) {
	if !i.docs.isInCluster() {
		return JoinToken{}, ErrNoCluster
	}
	if err := (MemberInfo{Addr: addr}).Validate(); err != nil {
		return JoinToken{}, err
	}

	t, err := i.issueJoinToken(ctx, issuedToken{joinerAddr: addr})
	if err != nil {
		return JoinToken{}, err
	}
	i.startDiallingJoiner(nodeIDFromSeed(t.Secret))
	return t, nil
}

// joinerAddrOf returns the address to dial for a token's key, or "" unless that is a valid token for a reversed join.
func (i *Inviter) joinerAddrOf(key rt.NodeID) string {
	now := i.env.Wall()
	i.docs.lock.Lock()
	defer i.docs.lock.Unlock()
	if token := i.tokens[key]; token.isValid(i.docs.doc, now) {
		return token.joinerAddr
	}
	return ""
}

// resumeReversedJoins dials the nodes that were invited before this node started. It must be called before any other
// task uses the tokens.
func (i *Inviter) resumeReversedJoins() {
	for _, key := range slices.SortedFunc(maps.Keys(i.tokens), rt.NodeID.Compare) {
		if i.tokens[key].joinerAddr != "" {
			i.startDiallingJoiner(key)
		}
	}
}

// startDiallingJoiner offers connections to the holder of a token, in the background, for as long as it is valid. One
// success is not enough, because a join that is refused leaves the token valid for another attempt.
func (i *Inviter) startDiallingJoiner(key rt.NodeID) {
	i.group.Go("dial a joiner", func(ctx context.Context) error {
		var nextReport time.Duration
		for i.env.Sleep(ctx, carrierInterval) == nil {
			addr := i.joinerAddrOf(key)
			if addr == "" {
				break
			}
			if _, isConnected := i.endpoint.PathFrom(key); isConnected {
				continue
			}

			if err := i.dialJoiner(ctx, key, addr); err != nil && i.env.Now() >= nextReport {
				i.env.Info("waiting for an invited node", "addr", addr, "err", err)
				nextReport = i.env.Now() + time.Minute
			}
		}
		return nil
	})
}

// dialJoiner opens a carrier to addr, and serves the connection inside it if that is made with the token's key.
func (i *Inviter) dialJoiner(ctx context.Context, key rt.NodeID, addr string) error {
	identity := deriveCarrierIdentity(key)
	carrier, err := i.transport.Dial(ctx, rpc.Target{
		Addr:    addr,
		AnyPeer: true,
		Class:   rpc.Tunnel,
		As:      &identity,
		Timeout: carrierTimeout,
	})
	if err != nil {
		return err
	}

	conn, err := i.handshakeOver(ctx, carrier, i.transport.AcceptOver)
	if err != nil {
		return err
	}
	if conn.Peer() != key || conn.Class() != rpc.Meta { // the transport also admits members and other tokens
		conn.Close()
		return fmt.Errorf("%w: the node at %s did not present the token", rpc.ErrIdentity, addr)
	}
	i.endpoint.Serve(conn)
	return nil
}

// deriveCarrierIdentity returns the identity with which an inviter dials the holder of a token. Both know the token's
// public key. The identity grants no rights: it lets the new node tell its carrier from all other connections.
func deriveCarrierIdentity(tokenKey rt.NodeID) rpc.Identity {
	return rpc.Identity{Seed: blake3.Sum256(append([]byte("granary join carrier\x00"), tokenKey[:]...))}
}

// handshakeOver runs a handshake inside a carrier, and aborts it after a timeout or when ctx is done.
func (n *localNode) handshakeOver(ctx context.Context, carrier rpc.Conn,
	handshake func(rpc.Conn) (rpc.Conn, error)) (rpc.Conn, error) {
	ctx, cancel := n.env.WithTimeout(ctx, link.TimeoutFactorMax*carrierTimeout)
	defer cancel()
	result := rt.NewFuture[rpc.Conn](n.env)
	n.group.Go("join handshake", func(context.Context) error {
		conn, err := handshake(carrier)
		if !result.Set(conn, err) && err == nil {
			conn.Close()
		}
		return nil
	})

	if _, err := result.Get(ctx); err != nil && result.Set(nil, err) {
		carrier.Close()
	}
	return result.Get(rt.Forever)
}

// awaitedInviter is the state of the new node during a reversed join.
type awaitedInviter struct {
	carrierKey rt.NodeID
	carriers   *rt.Queue[rpc.Conn]
}

// admitCarriers makes this node accept the carriers of a token until stop is called. The caller must hold joinMu.
func (j *Joiner) admitCarriers(t JoinToken) (stop func()) {
	identity := deriveCarrierIdentity(nodeIDFromSeed(t.Secret))
	inviter := &awaitedInviter{
		carrierKey: nodeIDFromSeed(identity.Seed[:]),
		carriers:   rt.NewQueue[rpc.Conn](j.env, 1),
	}
	j.awaitedInviter.Store(inviter)

	return func() {
		j.awaitedInviter.Store(nil)
		inviter.carriers.Close()
		if unused, ok := inviter.carriers.TryGet(); ok {
			unused.Close()
		}
	}
}

// isAwaitedCarrier reports whether peer is the key of the carriers that admitCarriers has admitted.
func (j *Joiner) isAwaitedCarrier(peer rt.NodeID) bool {
	inviter := j.awaitedInviter.Load()
	return inviter != nil && peer == inviter.carrierKey
}

// awaitInviter waits until a connection to the inviter has been made inside one of its carriers. Each attempt ends with
// a carrier or with the endpoint's dial timeout, so the loop needs no pause.
//
// Errors: ErrInviterAbsent, and those of a handshake that was refused.
func (j *Joiner) awaitInviter(ctx context.Context, t JoinToken) error {
	for ctx.Err() == nil {
		err := j.endpoint.Connect(ctx, t.Node)
		if !isUnanswered(err) {
			return err
		}
	}
	return fmt.Errorf("%w at %s", ErrInviterAbsent, t.JoinerAddr)
}

// isUnanswered reports whether a dial has failed because of the network, and not because of a refusal.
func isUnanswered(err error) bool {
	if errors.Is(err, rpc.ErrVersion) || errors.Is(err, ErrOldVersion) {
		return false
	}
	return errors.Is(err, rpc.ErrUnreachable) || errors.Is(err, context.DeadlineExceeded)
}

// WrapTransport returns a transport that behaves like direct, and also carries reversed joins. The endpoint that is
// passed to Start must be built on it.
func (c *Cluster) WrapTransport(direct rpc.Transport) rpc.Transport {
	c.inviter.transport = direct
	return joinTransport{Transport: direct, joiner: c.joiner}
}

type joinTransport struct {
	rpc.Transport
	joiner *Joiner
}

// Accept implements rpc.Transport. It keeps carriers for Dial.
func (t joinTransport) Accept(ctx context.Context) (rpc.Conn, error) {
	for {
		conn, err := t.Transport.Accept(ctx)
		if err != nil {
			return nil, err
		}
		inviter := t.joiner.awaitedInviter.Load()
		if inviter == nil || conn.Peer() != inviter.carrierKey {
			return conn, nil
		}
		if !inviter.carriers.TryPut(conn) {
			conn.Close()
		}
	}
}

// Dial implements rpc.Transport. During a reversed join, it makes the token's connection inside the next carrier.
func (t joinTransport) Dial(ctx context.Context, to rpc.Target) (rpc.Conn, error) {
	inviter := t.joiner.awaitedInviter.Load()
	if inviter == nil || to.As == nil {
		return t.Transport.Dial(ctx, to)
	}

	carrier, err := inviter.carriers.Get(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", rpc.ErrUnreachable, err)
	}
	return t.joiner.handshakeOver(ctx, carrier, func(carrier rpc.Conn) (rpc.Conn, error) {
		return t.DialOver(carrier, to)
	})
}
