package net

import (
	"fmt"
	"time"

	"granary/netsim"
)

// DefaultNATTimeout is the idle time after which a NAT forgets a connection, until SetNATTimeout changes it.
// RFC 5382 demands more than two hours, but carriers commonly use a few minutes.
const DefaultNATTimeout = 5 * time.Minute

// natGateway is the state of the NAT in front of a zone.
type natGateway struct {
	timeout time.Duration
	address int // counts the changes of the public address
}

// natMapping is a gateway's entry for one connection that was dialed from its zone to another. A nil mapping
// belongs to a connection that crosses no NAT, and is always valid.
type natMapping struct {
	gateway *natGateway
	inside  *Conn
	address int // the gateway's address when the mapping was created
	usedAt  time.Duration
	expired bool
}

// valid reports whether the gateway still has the mapping. Once it has returned false, it always does.
func (m *natMapping) valid(now time.Duration) bool {
	if m == nil {
		return true
	}
	m.expired = m.expired || now-m.usedAt > m.gateway.timeout
	return !m.expired && m.address == m.gateway.address
}

// newMapping returns the mapping for a connection whose dialing end is c, or nil if it crosses no NAT.
func (n *Net) newMapping(c *Conn) *natMapping {
	topo := n.model.Topology()
	zone := topo.ZoneOf(c.t.node)
	if !zone.NAT || zone.Name == topo.ZoneOf(c.remote.t.node).Name {
		return nil
	}
	g := n.gateways[zone.Name]
	return &natMapping{gateway: g, inside: c, address: g.address, usedAt: n.sched.Now()}
}

// passesNAT reports whether a packet for this end gets through, and refreshes the mapping if so. Without a
// mapping, the gateway drops inbound packets silently. An outbound packet gets a new public port, which the
// outside host does not know and answers with a reset. The outside end never learns of the loss.
func (c *Conn) passesNAT() bool {
	n := c.t.net
	switch {
	case c.mapping == nil:
		return true
	case c.mapping.valid(n.sched.Now()):
		c.mapping.usedAt = n.sched.Now()
		return true
	}
	if host := n.transports[c.t.node]; c != c.mapping.inside && (host.alive() || host.refuses) {
		n.sendPacket(c.t.node, c.remote.t.node, emptyPacketBytes, c.remote.handleReset)
	}
	return false
}

func (n *Net) lookupGateway(zone string) (*natGateway, error) {
	if g := n.gateways[zone]; g != nil {
		return g, nil
	}
	return nil, fmt.Errorf("%q is not a zone behind NAT: %w", zone, netsim.ErrUnknownName)
}

// SetNATTimeout sets the idle time after which the NAT of a zone forgets a connection. It also applies to
// existing connections, but revives none. Errors: netsim.ErrUnknownName if the zone is not behind NAT.
func (n *Net) SetNATTimeout(zone string, timeout time.Duration) error {
	g, err := n.lookupGateway(zone)
	if err != nil {
		return err
	}
	for _, node := range n.model.Topology().Nodes {
		if t := n.transports[node.Name]; t != nil {
			for _, c := range t.conns {
				c.mapping.valid(n.sched.Now()) // records an expiry under the old timeout
			}
		}
	}
	g.timeout = timeout
	return nil
}

// ChangePublicAddress gives the NAT of a zone a new public address, which invalidates the mappings of all its
// connections. Errors: netsim.ErrUnknownName if the zone is not behind NAT.
func (n *Net) ChangePublicAddress(zone string) error {
	g, err := n.lookupGateway(zone)
	if err == nil {
		g.address++
	}
	return err
}
