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
func (c *Cluster) ConnectAt(ctx context.Context, member rt.NodeID, addr string) (advertised string, err error) {
	if member == c.env.Self() || !c.currentDocument().isMember(member) {
		return "", fmt.Errorf("node %s: %w other than this one", member.Short(), ErrNotMember)
	}
	return c.gossipAt(ctx, member, addr)
}

// ConnectToNewMember is like ConnectAt, but the member may have joined while this node was cut off from all others.
// This node believes the holder of the key as it would believe a member, so the call is as sensitive as an invitation.
//
// Errors: ErrNoCluster, ErrRemoved, and those of ConnectAt.
func (c *Cluster) ConnectToNewMember(ctx context.Context, member rt.NodeID, addr string) (string, error) {
	switch doc := c.currentDocument(); {
	case len(doc.ID) == 0:
		return "", ErrNoCluster
	case doc.isRemoved(member):
		return "", fmt.Errorf("node %s: %w", member.Short(), ErrRemoved)
	case doc.isMember(member):
		return c.ConnectAt(ctx, member, addr)
	}

	advertised, err := c.gossipAt(ctx, member, addr)
	if !c.currentDocument().isMember(member) {
		c.endpoint.Disconnect(member)
		return "", cmp.Or(err, fmt.Errorf("node %s: %w; check the clocks of both nodes", member.Short(), ErrNotMember))
	}
	return advertised, err
}

// isGossipPeer reports whether this node exchanges documents with a peer: a member, or the target of a running
// ConnectToNewMember.
func (c *Cluster) isGossipPeer(peer rt.NodeID) bool {
	c.lock.Lock()
	defer c.lock.Unlock()
	route, isOverridden := c.routeOverrides[peer]
	return c.doc.isMember(peer) || (isOverridden && route.As == nil)
}

// gossipAt exchanges documents with the holder of a key at addr, and returns the address that it advertises.
func (c *Cluster) gossipAt(ctx context.Context, member rt.NodeID, addr string) (advertised string, err error) {
	if addr == "" || len(addr) > AddrMax {
		return "", fmt.Errorf("%w: address %.80q: want 1 to %d bytes", ErrBadMember, addr, AddrMax)
	}
	if err := c.joinMu.Lock(ctx); err != nil {
		return "", err
	}
	defer c.joinMu.Unlock()

	// The member must learn this node's current address from the exchange, or it could not connect back.
	if err := c.AnnounceSelf(ctx); err != nil {
		return "", err
	}
	defer c.overrideRoute(member, rpc.Route{Addr: addr})()
	if err := c.endpoint.Connect(ctx, member); err != nil {
		return "", err
	}
	if err := c.gossipWith(ctx, member, true); err != nil {
		return "", err
	}
	advertised, _ = c.MemberAddr(member)
	return advertised, nil
}

// overrideRoute makes this node dial a peer by the given route until restore is called. The caller must hold joinMu.
func (c *Cluster) overrideRoute(peer rt.NodeID, route rpc.Route) (restore func()) {
	c.lock.Lock()
	defer c.lock.Unlock()
	c.routeOverrides[peer] = route
	return func() {
		c.lock.Lock()
		defer c.lock.Unlock()
		delete(c.routeOverrides, peer)
	}
}
