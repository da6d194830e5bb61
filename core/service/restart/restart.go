// Package restart lets nodes stop one after the other, so that no request fails.
//
// A node that may stop gets a permit, in a Paxos register. Nodes with permits count as stopped for the next
// one that asks. So of two that ask at once, and must not stop together, one is refused. A permit ends when
// its node is back, or after PermitTime: by then a node that has stopped is seen to be down.
//
// Source: the eviction API of Kubernetes, with its disruption budgets.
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

// PermitTime is how long a node has to stop.
const PermitTime = 2 * time.Minute

// answerTime is how long a node that restarts lets its answer travel.
const answerTime = time.Second

const registerKey = "stop permits"

var kindPermits = codec.Register(0x8a, 1, "permits to stop")

// permit lets one run of a node end.
type permit struct {
	Node   rt.NodeID `cbor:"1,keyasint"`
	Starts uint64    `cbor:"2,keyasint"` // as in membership.NodeStatus
	Given  int64     `cbor:"3,keyasint"` // seconds since 1970
}

// holds reports whether the node may still stop, or has stopped and is not back.
func (p permit) holds(c membership.Status, now time.Time) bool {
	return now.Sub(time.Unix(p.Given, 0).UTC()).Abs() < PermitTime &&
		!slices.ContainsFunc(c.Nodes, func(n membership.NodeStatus) bool {
			return n.ID == p.Node && n.Starts > p.Starts
		})
}

// Decision says whether nodes may stop: they may if nothing Stops.
type Decision struct {
	Stops outage.Effect `cbor:"1,keyasint"`
	// Others have permits, and count as stopped.
	Others []rt.NodeID `cbor:"2,keyasint,omitempty"`
}

// Config has the parts of Permits.
type Config struct {
	Env       rt.Env // its wall clock is that of the cluster
	Cluster   *membership.Cluster
	Registers *paxos.Registers
	Endpoint  *rpc.Endpoint
	Group     *rt.Group // of the node
	// Status returns the state of the cluster, with what reads need because of missing blocks.
	Status func(context.Context) membership.Status
	// Restart has this node stopped in order, and started again. It must not wait. nil: that is not possible.
	Restart func()
}

// Permits gives permits to stop. Safe for concurrent use.
type Permits struct{ config Config }

// New returns the Permits of a node, and registers their method with the endpoint.
func New(c Config) *Permits {
	p := &Permits{c}
	rpc.Handle(c.Endpoint, methodRestart, p.handleRestart)
	return p
}

// errUnchanged leaves the register as it is.
var errUnchanged = errors.New("no permit is given")

// Ask decides whether nodes may stop together. If they may, and reserve is true, they get permits.
//
// Errors: *quorum.Error. Rounds: 2, and one for the status.
func (p *Permits) Ask(ctx context.Context, nodes []rt.NodeID, reserve bool) (d Decision, err error) {
	c := p.config.Status(ctx)
	_, err = p.config.Registers.Change(ctx, registerKey, func(raw []byte) (_ []byte, err error) {
		var held []permit
		if raw != nil {
			if held, err = codec.Load[[]permit](raw, kindPermits); err != nil {
				return nil, err
			}
		}
		if d, held = p.decide(c, held, nodes); !reserve || !d.Stops.Nothing() {
			return nil, errUnchanged
		}
		return codec.Seal(kindPermits, 1, held)
	})
	if errors.Is(err, errUnchanged) {
		err = nil
	}
	return d, err
}

// decide returns the decision, and all permits if nodes get theirs.
func (p *Permits) decide(c membership.Status, held []permit, nodes []rt.NodeID) (d Decision, next []permit) {
	now := p.config.Env.Wall()
	for _, other := range held {
		if other.holds(c, now) && !slices.Contains(nodes, other.Node) {
			d.Others, next = append(d.Others, other.Node), append(next, other)
		}
	}
	for _, n := range c.Nodes {
		if slices.Contains(nodes, n.ID) {
			next = append(next, permit{n.ID, n.Starts, now.Unix()})
		}
	}
	d.Stops = c.Needs.Without(func(id rt.NodeID) bool {
		return slices.Contains(nodes, id) || slices.Contains(d.Others, id)
	})
	return d, next
}

// methodRestart goes from the node that an operator asked to another one: it restarts that node, if it gets a
// permit to stop.
var methodRestart = rpc.NewMethod[struct{}, Decision]("restart.node", rpc.Meta)

// Restart asks a node to restart. The node does so if it gets a permit, for which it asks itself.
//
// Errors: those of rpc and of Ask.
func (p *Permits) Restart(ctx context.Context, node rt.NodeID) (Decision, error) {
	d, err := methodRestart.Call(ctx, p.config.Endpoint, node, &struct{}{})
	if err != nil {
		return Decision{}, err
	}
	return *d, nil
}

func (p *Permits) handleRestart(ctx context.Context, from rt.NodeID, _ *struct{}) (*Decision, error) {
	c := p.config
	if c.Restart == nil {
		return nil, errors.New("this node cannot restart itself")
	}
	d, err := p.Ask(ctx, []rt.NodeID{c.Env.Self()}, true)
	if err == nil && d.Stops.Nothing() {
		c.Env.Info("restarting", "asked by", c.Cluster.Describe(from))
		c.Group.Go("restart", func(ctx context.Context) error {
			if c.Env.Sleep(ctx, answerTime) == nil {
				c.Restart()
			}
			return nil
		})
	}
	return &d, err
}
