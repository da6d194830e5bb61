package membership

import (
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// Found makes this node the first of a new cluster, with params for its layouts, and stages the node's role.
//
// Errors: ErrInCluster, ErrUnsuitable, ErrBadMember.
func (c *Cluster) Found(ctx context.Context, params layout.Params, role layout.Role) error {
	if err := c.entering.Lock(ctx); err != nil {
		return err
	}
	defer c.entering.Unlock()
	self := c.env.Self()
	role.Node = self
	return c.change(ctx, func(doc document, stamp hlc.Stamp) (document, error) {
		if len(doc.ID) > 0 {
			return doc, ErrInCluster
		}
		if err := c.self.Validate(); err != nil {
			return doc, err
		}
		if err := params.Validate(); err != nil {
			return doc, fmt.Errorf("%w: %w", ErrUnsuitable, err)
		}
		if err := role.Validate(); err != nil {
			return doc, fmt.Errorf("%w: %w", ErrUnsuitable, err)
		}
		return document{ID: c.env.Secret(16), Founder: self, Level: c.program.Level,
			Members: aMember(self, stamp, c.self, migration.NodeProgress{Generation: 1, Store: c.storeID}),
			Staged:  layout.Staged{}.WithParams(stamp, params).WithRole(stamp, role)}, nil
	})
}

// AcceptLoss marks a node as lost, for good. Quorums no longer wait for it, the next layout gives it no role,
// and data that it alone had is lost. If the node returns, no node asks it.
//
// Use it only when so many nodes are gone that no quorum is left. If one node of three is gone, Retire it and
// apply a layout. Every member believes it of a node that it has not reached for lossAfter. This one calls
// the node first, since it may not have connected yet.
//
// Errors: ErrNotMember, ErrAnswers.
func (c *Cluster) AcceptLoss(ctx context.Context, node rt.NodeID) error {
	if node != c.env.Self() && (c.reaches(node) || c.answers(ctx, node)) {
		return fmt.Errorf("node %s: %w", node.Short(), ErrAnswers)
	}
	return c.change(ctx, func(doc document, stamp hlc.Stamp) (document, error) {
		if _, ok := doc.Members.Get(node); !ok || node == c.env.Self() {
			return doc, fmt.Errorf("node %s: %w other than this one", node.Short(), ErrNotMember)
		}
		delta := progressDelta(node, migration.NodeProgress{Lost: true})
		delta.Staged = layout.Staged{}.WithoutRole(stamp, node)
		return delta, nil
	})
}

// answers reports whether a node answers a call, be it by an error.
func (c *Cluster) answers(ctx context.Context, node rt.NodeID) bool {
	err := c.exchange(ctx, node, false)
	return err == nil || errors.Is(err, rpc.ErrRemote)
}

// Update writes what this node tells of itself into the cluster document, if that changed or others say
// something else.
//
// Errors: ErrBadMember.
func (c *Cluster) Update(ctx context.Context) error {
	doc, _ := c.snapshot()
	c.lock.Lock()
	contested := c.contested
	c.lock.Unlock()
	m, ok := doc.Members.Get(c.env.Self())
	if !ok || m.Removed || m.Info.Value == c.self && contested <= m.Info.Stamp {
		return nil
	}
	if err := c.self.Validate(); err != nil {
		return err
	}
	return c.change(ctx, func(_ document, stamp hlc.Stamp) (document, error) {
		return document{Members: aMember(c.env.Self(), max(stamp, contested+1), c.self,
			migration.NodeProgress{})}, nil
	})
}
