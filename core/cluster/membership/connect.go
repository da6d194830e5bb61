package membership

import (
	"cmp"
	"context"
	"fmt"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

// ConnectAt connects to a member at an address that this node does not know, and exchanges cluster documents with it.
// It is needed when the addresses of all members have changed at once. It returns the address that the member
// advertises.
//
// addr is used for this call only, and is never stored or sent. What lasts is the address that each of the two nodes
// has announced for itself, and the transport accepts only the holder of the member's key. A wrong address therefore
// does no harm. If the member is already connected, addr is not used.
//
// Errors: ErrNotMember, ErrBadMember; those of the transport, such as rpc.ErrIdentity and rpc.ErrUnreachable.
func (j *Joiner) ConnectAt(ctx context.Context, member rt.NodeID, addr string) (advertised string, err error) {
	if member == j.env.Self() || !j.docs.current().isMember(member) {
		return "", fmt.Errorf("node %s: %w other than this one", member.Short(), ErrNotMember)
	}
	return j.gossipAt(ctx, member, addr)
}

// ConnectToNewMember is like ConnectAt, but the member may have joined while this node was cut off from all others.
// This node believes the holder of the key as it would believe a member, so the call is as sensitive as an invitation.
//
// Errors: ErrNoCluster, ErrRemoved, and those of ConnectAt.
func (j *Joiner) ConnectToNewMember(ctx context.Context, member rt.NodeID, addr string) (string, error) {
	switch doc := j.docs.current(); {
	case len(doc.ID) == 0:
		return "", ErrNoCluster
	case doc.isRemoved(member):
		return "", fmt.Errorf("node %s: %w", member.Short(), ErrRemoved)
	case doc.isMember(member):
		return j.ConnectAt(ctx, member, addr)
	}

	advertised, err := j.gossipAt(ctx, member, addr)
	if !j.docs.current().isMember(member) {
		j.endpoint.Disconnect(member)
		return "", cmp.Or(err, fmt.Errorf("node %s: %w; check the clocks of both nodes", member.Short(), ErrNotMember))
	}
	return advertised, err
}

// isGossipPeer reports whether this node exchanges documents with a peer: a member, or the target of a running
// ConnectToNewMember.
func (j *Joiner) isGossipPeer(peer rt.NodeID) bool {
	j.docs.lock.Lock()
	defer j.docs.lock.Unlock()
	route, isOverridden := j.routeOverrides[peer]
	return j.docs.doc.isMember(peer) || (isOverridden && route.As == nil)
}

// gossipAt exchanges documents with the holder of a key at addr, and returns the address that it advertises.
func (j *Joiner) gossipAt(ctx context.Context, member rt.NodeID, addr string) (advertised string, err error) {
	if addr == "" || len(addr) > AddrMax {
		return "", fmt.Errorf("%w: address %.80q: want 1 to %d bytes", ErrBadMember, addr, AddrMax)
	}
	if err := j.joinMu.Lock(ctx); err != nil {
		return "", err
	}
	defer j.joinMu.Unlock()

	// The member must learn this node's current address from the exchange, or it could not connect back.
	if err := j.announceSelf(ctx); err != nil {
		return "", err
	}
	defer j.overrideRoute(member, rpc.Route{Addr: addr})()
	if err := j.endpoint.Connect(ctx, member); err != nil {
		return "", err
	}
	if err := j.gossip.gossipWith(ctx, member, true); err != nil {
		return "", err
	}
	advertised, _ = j.docs.memberAddr(member)
	return advertised, nil
}

// overrideRoute makes this node dial a peer by the given route until restore is called. The caller must hold joinMu.
func (j *Joiner) overrideRoute(peer rt.NodeID, route rpc.Route) (restore func()) {
	j.docs.lock.Lock()
	defer j.docs.lock.Unlock()
	j.routeOverrides[peer] = route
	return func() {
		j.docs.lock.Lock()
		defer j.docs.lock.Unlock()
		delete(j.routeOverrides, peer)
	}
}
