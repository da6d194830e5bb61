package membership

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// Joiner connects this node to a cluster: it founds one, joins one with a token, or finds the members at new addresses.
// It is safe for concurrent use.
type Joiner struct {
	*localNode
	clocks         *Clocks
	gossip         *gossiper
	updateDocument updateFunc
	mergeDocument  func(ctx context.Context, from rt.NodeID, theirs document) (changed bool, err error)
	announceSelf   func(context.Context) error

	joinMu *rt.Mutex // held by Bootstrap, JoinWith and ConnectAt
	// awaitedInviter is nil unless this node is in the middle of a reversed join.
	awaitedInviter atomic.Pointer[awaitedInviter]

	// Guarded by docs.lock.
	routeOverrides map[rt.NodeID]rpc.Route // see overrideRoute
}

// Bootstrap creates a new cluster with this node as its founder, and stages the layout parameters and the
// node's role.
//
// Errors: ErrInCluster, ErrUnsuitable, ErrBadMember.
func (j *Joiner) Bootstrap(ctx context.Context, params layout.Params, role layout.Role) error {
	return j.bootstrap(ctx, params, role, Origin{})
}

func (j *Joiner) bootstrap(ctx context.Context, params layout.Params, role layout.Role, origin Origin) error {
	if err := j.joinMu.Lock(ctx); err != nil {
		return err
	}
	defer j.joinMu.Unlock()

	self := j.env.Self()
	role.Node = self
	return j.updateDocument(ctx, func(doc document, stamp hlc.Stamp) (document, error) {
		if len(doc.ID) > 0 {
			return doc, ErrInCluster
		}
		if err := j.config.Self.Validate(); err != nil {
			return doc, err
		}
		if err := params.Validate(); err != nil {
			return doc, fmt.Errorf("%w: %w", ErrUnsuitable, err)
		}
		if err := role.Validate(); err != nil {
			return doc, fmt.Errorf("%w: %w", ErrUnsuitable, err)
		}
		return document{
			ID:      j.env.Secret(16),
			Founder: self,
			Level:   j.config.Program.Level,
			Origin:  origin,
			Members: memberDelta(self, stamp, j.config.Self, migration.NodeProgress{Generation: 1, Store: j.storeID}),
			Staged:  layout.StagedChanges{}.WithParams(stamp, params).WithRole(stamp, role),
		}, nil
	})
}

// JoinWith joins this node to the cluster that issued the token, and requests a role. If the response is
// lost, the token may have been consumed; in that case, retry with a new token.
//
// Errors: ErrInCluster, ErrBadToken, ErrBadMember, ErrUnsuitable, ErrTokenRefused, ErrRemoved, ErrKeyInUse,
// ErrNotReady, ErrInviterUnreachable, ErrInviterAbsent, ErrUpgradeSkipped and RPC errors. rpc.ErrIdentity means that
// the node at the token's address has a different key or does not recognize the token.
func (j *Joiner) JoinWith(ctx context.Context, t JoinToken, role layout.Role) error {
	if err := t.validate(); err != nil {
		return err
	}
	if err := j.joinMu.Lock(ctx); err != nil {
		return err
	}
	defer j.joinMu.Unlock()

	if doc, _ := j.docs.snapshot(); len(doc.ID) > 0 {
		return ErrInCluster
	}
	ctx, cancel := j.env.WithTimeout(ctx, joinTimeout)
	defer cancel()

	self := j.env.Self()
	if t.Node == self {
		return fmt.Errorf("%w: the node at %s, which issued the token", ErrKeyInUse, t.Addr)
	}
	role.Node = self
	req := &joinRequest{
		Node:   self,
		Member: j.config.Self,
		Role:   role,
		Store:  j.storeID,
		Proof:  j.signMessage(joinProofMessage(nodeIDFromSeed(t.Secret), self)),
	}
	resp, err := j.callJoin(ctx, t, req)
	if errors.Is(err, rpc.ErrIdentity) {
		return fmt.Errorf("the token was used, has expired or belongs to another cluster (join through %s: %w)",
			t.Addr, err)
	}

	if errors.Is(err, rpc.ErrUnsent) && isUnanswered(err) {
		return fmt.Errorf("%w (join through %s: %w)", ErrInviterUnreachable, t.Addr, err)
	}
	if err != nil {
		return fmt.Errorf("join through %s: %w", t.Addr, err)
	}
	if len(resp.Doc.ID) == 0 || !resp.Doc.isMember(self) {
		return fmt.Errorf("join through %s: the response does not list this node as a member", t.Addr)
	}
	if _, err = j.mergeDocument(ctx, t.Node, resp.Doc); err != nil {
		return err
	}
	j.clock.ObservePeer(hlc.Dates{Accepted: resp.Doc.newestStamp(), Confirmed: resp.Confirmed})
	return j.clocks.persistDates(ctx)
}

// callJoin calls cluster.join with the token's identity, over a separate connection.
func (j *Joiner) callJoin(ctx context.Context, t JoinToken, req *joinRequest) (*joinResponse, error) {
	restoreRoute := j.overrideRoute(t.Node, rpc.Route{Addr: t.Addr, As: &rpc.Identity{Seed: [32]byte(t.Secret)}})
	defer j.endpoint.Disconnect(t.Node)
	defer restoreRoute()
	if t.JoinerAddr != "" {
		stop := j.admitCarriers(t)
		defer stop()
		if err := j.awaitInviter(ctx, t); err != nil {
			return nil, err
		}
	}

	resp, err := methodJoin.Call(ctx, j.endpoint, t.Node, req)
	if errors.Is(err, rpc.ErrLookupPending) {
		// The request was not sent. A process whose join fails exits, so its next attempt would fare no better.
		err = j.endpoint.Connect(ctx, t.Node)
		if err == nil {
			resp, err = methodJoin.Call(ctx, j.endpoint, t.Node, req)
		} else {
			err = fmt.Errorf("%w: %w", rpc.ErrUnsent, err)
		}
	}
	return resp, err
}
