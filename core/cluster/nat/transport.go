// Package nat connects members that cannot accept connections, such as nodes behind carrier-grade NAT.
//
// A [Transport] wraps the node's rpc.Transport. If a dial gets no direct connection, it falls back to a
// reversed one, which the peer opens on request, or to one that a third member relays. The endpoint uses all
// three alike. It needs no configuration, and sends nothing while direct dials succeed. See DESIGN.md.
//
// This package is not public API, and may change at any time.
package nat

import (
	"context"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

// Members is the cluster's membership. *membership.Cluster implements it.
type Members interface {
	// MemberAddr returns a member's advertised address. ok is false unless id is a current member.
	MemberAddr(id rt.NodeID) (addr string, ok bool)
	// MemberIDs returns the current members in a new slice, sorted by ID.
	MemberIDs() []rt.NodeID
	// OnChange registers a function to call after the members may have changed.
	OnChange(func())
}

// Config holds the dependencies of a Transport. All fields are required.
type Config struct {
	Env       rt.Env
	Transport rpc.Transport // opens and accepts direct connections
	Members   Members
	Group     *rt.Group // runs the background tasks; they end when it is cancelled and the transport is closed
}

// Transport is an rpc.Transport that also reaches members without an open port. Create the endpoint on it,
// install OnCallback as a hook, and call Attach and Start. It is safe for concurrent use.
type Transport struct {
	rpc.Transport
	env      rt.Env
	members  Members
	group    *rt.Group
	endpoint *rpc.Endpoint
	sweeper  rt.Waiter // wakes runSweeper when a tunnel opens

	lock    rt.Locker // guards peers, tunnels and their elements
	peers   map[rt.NodeID]*peerState
	tunnels []*tunnel // open tunnels, oldest first
}

// peerState is a Transport's state for one member.
type peerState struct {
	// undiallable is set when a dial falls back to an indirect path, and cleared when a direct dial succeeds.
	undiallable bool
	probing     bool          // a probe of the member's port is in progress
	probes      int           // consecutive failed probes
	probeAt     time.Duration // earliest time of the next probe

	awaiting  []*rt.Future[*tunnel] // tasks that wait for the member to call back, oldest first
	callbacks int                   // dials in progress at the member's request
	tunnels   int                   // open tunnels with the member at the other end
}

// New returns a Transport that wraps c.Transport.
func New(c Config) *Transport {
	t := &Transport{
		Transport: c.Transport,
		env:       c.Env,
		members:   c.Members,
		group:     c.Group,
		sweeper:   c.Env.NewWaiter(),
		lock:      c.Env.NewLock(),
		peers:     map[rt.NodeID]*peerState{},
	}
	c.Members.OnChange(t.closeTunnelsOfRemoved)
	return t
}

// Attach connects the Transport to the endpoint that was created on it, and registers its RPC handlers. It
// must be called before any task can use the endpoint, since a call may dial even before endpoint.Start.
func (t *Transport) Attach(endpoint *rpc.Endpoint) {
	t.endpoint = endpoint
	rpc.Handle(endpoint, methodCanRelay, t.handleCanRelay)
	rpc.Handle(endpoint, methodDialBack, t.handleDialBack)
}

// Start starts the background task.
func (t *Transport) Start() { t.group.Keep("nat.sweep", t.runSweeper) }

// Accept returns the next direct connection. It serves tunnels in the background, and passes the connections
// that they carry to the endpoint itself.
func (t *Transport) Accept(ctx context.Context) (rpc.Conn, error) {
	for {
		raw, err := t.Transport.Accept(ctx)
		if err != nil || raw.Class() != rpc.Tunnel {
			return raw, err
		}
		if tun, err := t.registerTunnel(raw); err == nil {
			t.group.Go("nat.serve", func(ctx context.Context) error { t.serveTunnel(ctx, tun); return nil })
		}
	}
}

func (t *Transport) isMember(id rt.NodeID) bool {
	_, ok := t.members.MemberAddr(id)
	return ok
}

// peerOf returns the state for a member, creating it if necessary. The caller must hold t.lock.
func (t *Transport) peerOf(id rt.NodeID) *peerState {
	p := t.peers[id]
	if p == nil {
		p = &peerState{}
		t.peers[id] = p
	}
	return p
}

// indirectConn is a reversed or relayed connection. It implements rpc.IndirectConn.
type indirectConn struct {
	rpc.Conn
	class rpc.Class
	path  rpc.Path
}

func (c indirectConn) Class() rpc.Class { return c.class }
func (c indirectConn) Path() rpc.Path   { return c.path }
