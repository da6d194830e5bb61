// Package restart coordinates rolling restarts, so that stopping nodes never makes requests fail.
//
// A node that may safely stop is granted a permit, recorded in a Paxos register. Later requests treat nodes
// with permits as already stopped, so if two nodes that must not be down together ask at the same time, one
// is refused. A permit ends when its node has restarted, or after PermitTTL, by which time a stopped node has
// been detected as down.
//
// Source: the Kubernetes eviction API and its disruption budgets.
//
// This package is not public API, and may change at any time.
package restart

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/cluster/paxos"
	"granary/core/layout/outage"
	"granary/core/lib/codec"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// PermitTTL is how long a node has to stop after it is granted a permit.
const PermitTTL = 2 * time.Minute

// restartDelay is how long a node waits before restarting, so that its RPC response can be delivered.
const restartDelay = time.Second

const registerKey = "stop-permits"

var kindPermits = codec.Register(0x8a, 1, "stop permits")

// stopPermit allows a node to stop once. It ends when the node restarts or after PermitTTL.
type stopPermit struct {
	Node      rt.NodeID `cbor:"1,keyasint"`
	Starts    uint64    `cbor:"2,keyasint"` // the node's start count, as in membership.NodeStatus
	GrantedAt int64     `cbor:"3,keyasint"` // seconds since the Unix epoch
}

// isActive reports whether the permit has not expired and its node has not restarted yet.
func (p stopPermit) isActive(c membership.Status, now time.Time) bool {
	return now.Sub(time.Unix(p.GrantedAt, 0).UTC()).Abs() < PermitTTL &&
		!slices.ContainsFunc(c.Nodes, func(n membership.NodeStatus) bool {
			return n.ID == p.Node && n.Starts > p.Starts
		})
}

// StopDecision is the answer to a request to stop nodes. Stops describes the outage that stopping them would
// cause; they may stop only if it is empty.
type StopDecision struct {
	Stops outage.FailedRequests `cbor:"1,keyasint"`
	// Others are the other nodes that hold permits and were therefore treated as stopped.
	Others []rt.NodeID `cbor:"2,keyasint,omitempty"`
}

// Config holds the dependencies of a Coordinator.
type Config struct {
	Env       rt.Env // its wall clock must be the cluster's
	Cluster   *membership.Cluster
	Registers *paxos.Registers
	Endpoint  *rpc.Endpoint
	Group     *rt.Group // the node's task group, which runs background work
	// Status returns the cluster status, with read requirements adjusted for replicas that are missing
	// blocks.
	Status func(context.Context) membership.Status
	// Restart triggers a graceful shutdown and restart of this node. It must not block. It is nil if the node
	// cannot restart itself.
	Restart func()
	// Check returns an error if this node would not start again, for example because its configuration is
	// invalid. If it is nil, the node is assumed to start.
	Check func(context.Context) error
}

// Coordinator grants nodes permits to stop, so that nodes that must not be down together never stop at the
// same time. It is safe for concurrent use.
type Coordinator struct{ config Config }

// New returns a node's Coordinator and registers its RPC handler with the endpoint.
func New(c Config) *Coordinator {
	p := &Coordinator{c}
	rpc.Handle(c.Endpoint, methodRestart, p.handleRestart)
	rpc.Handle(c.Endpoint, methodCheck, p.handleCheck)
	return p
}

// errUnchanged aborts a register update when no permit is granted.
var errUnchanged = errors.New("no permit is given")

// RequestStop decides whether the given nodes may stop together. If they may and reserve is true, it grants
// them permits.
//
// Errors: *quorum.Error. Cost: 2 round trips, plus one for the cluster status.
func (co *Coordinator) RequestStop(ctx context.Context, nodes []rt.NodeID, reserve bool) (d StopDecision, err error) {
	c := co.config.Status(ctx)
	_, err = co.config.Registers.Change(ctx, registerKey, func(raw []byte) (_ []byte, err error) {
		var held []stopPermit
		if raw != nil {
			if held, err = codec.Load[[]stopPermit](raw, kindPermits); err != nil {
				return nil, err
			}
		}
		d, held = co.decideStop(c, held, nodes)
		if !reserve || !d.Stops.IsZero() {
			return nil, errUnchanged
		}
		return codec.Seal(kindPermits, 1, held)
	})
	if errors.Is(err, errUnchanged) {
		err = nil
	}
	return d, err
}

// decideStop returns the decision for nodes, and the list of permits to store if they are granted theirs.
func (co *Coordinator) decideStop(c membership.Status, held []stopPermit, nodes []rt.NodeID) (d StopDecision,
	next []stopPermit) {
	now := co.config.Env.Wall()
	for _, other := range held {
		if other.isActive(c, now) && !slices.Contains(nodes, other.Node) {
			d.Others, next = append(d.Others, other.Node), append(next, other)
		}
	}
	for _, n := range c.Nodes {
		if slices.Contains(nodes, n.ID) {
			next = append(next, stopPermit{n.ID, n.Starts, now.Unix()})
		}
	}
	d.Stops = c.Needs.FailuresWithout(func(id rt.NodeID) bool {
		return slices.Contains(nodes, id) || slices.Contains(d.Others, id)
	})
	return d, next
}

// methodRestart asks a node to restart itself, provided that it obtains a permit to stop.
var methodRestart = rpc.NewMethod[struct{}, StopDecision]("restart.node", rpc.Meta)

// Restart asks a node to restart. The node repeats the check of CheckStart and requests a permit itself, and
// restarts only if both succeed.
//
// Errors: ErrWouldNotStart, RPC errors, and the errors of RequestStop.
func (co *Coordinator) Restart(ctx context.Context, node rt.NodeID) (StopDecision, error) {
	d, err := methodRestart.Call(ctx, co.config.Endpoint, node, &struct{}{})
	if err != nil {
		return StopDecision{}, err
	}
	return *d, nil
}

func (co *Coordinator) handleRestart(ctx context.Context, from rt.NodeID, _ *struct{}) (*StopDecision, error) {
	c := co.config
	if c.Restart == nil {
		return nil, errors.New("this node cannot restart itself")
	}
	if _, err := co.handleCheck(ctx, from, nil); err != nil {
		return nil, err
	}

	d, err := co.RequestStop(ctx, []rt.NodeID{c.Env.Self()}, true)
	if err == nil && d.Stops.IsZero() {
		c.Env.Info("restarting", "asked by", c.Cluster.Describe(from))
		c.Group.Go("restart", func(ctx context.Context) error {
			if c.Env.Sleep(ctx, restartDelay) == nil {
				c.Restart()
			}
			return nil
		})
	}
	return &d, err
}
