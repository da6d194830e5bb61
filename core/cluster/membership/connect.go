package membership

import (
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
