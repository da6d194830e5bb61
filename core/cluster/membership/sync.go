package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/layout"
	"granary/core/rt"
)

// Sync exchanges documents with a quorum of the voters, so that this node knows all staged changes that they
// know. Before the first layout it asks the founder.
//
// Errors: ErrNoCluster; ErrNotReady if too few voters answer.
func (c *Cluster) Sync(ctx context.Context) error {
	doc, cache := c.snapshot()
	self := c.env.Self()
	switch {
	case len(doc.ID) == 0:
		return ErrNoCluster
	case doc.Layout == nil && doc.Founder == self:
		return nil
	case doc.Layout == nil:
		if err := c.exchange(ctx, doc.Founder, true); err != nil {
			return fmt.Errorf("ask %s, which founded the cluster: %w", c.Describe(doc.Founder), err)
		}
		return nil
	}
	set := cache.Global.Live[len(cache.Global.Live)-1]
	results := rt.NewQueue[syncResult](c.env, len(set.Nodes))
	for _, id := range set.Nodes {
		c.group.Go("cluster sync", func(context.Context) error {
			var err error
			if id != self {
				err = c.exchange(ctx, id, true)
			}
			results.TryPut(syncResult{id, err})
			return nil
		})
	}
	return c.awaitQuorum(ctx, set, results)
}

// syncResult is the outcome of an exchange with a node.
type syncResult struct {
	node rt.NodeID
	err  error
}

// awaitQuorum returns when a write quorum of a set has answered, and the others have answered too or had
// their usual time for it.
//
// Errors: ErrNotReady.
func (c *Cluster) awaitQuorum(ctx context.Context, set layout.Set, results *rt.Queue[syncResult]) error {
	var good, bad []rt.NodeID
	var fails []error
	for len(good)+len(bad) < len(set.Nodes) {
		var h syncResult
		var ended error
		if enough := set.Writes(in(good)); enough {
			h, ended = results.GetFor(ctx, c.HedgeDelay(set.Nodes))
		} else {
			h, ended = results.Get(ctx)
		}
		switch {
		case errors.Is(ended, rt.ErrTimeout):
			return nil
		case ended != nil:
			return ended
		case h.err == nil:
			good = append(good, h.node)
			continue
		}
		bad, fails = append(bad, h.node), append(fails, h.err)
		failed := in(bad)
		if left := func(id rt.NodeID) bool { return !failed(id) }; !set.Writes(left) {
			return fmt.Errorf("%w: %s: %w", ErrNotReady, quorumGap(set, left), errors.Join(fails...))
		}
	}
	return nil
}

// in returns a predicate: whether a node is in the list.
func in(list []rt.NodeID) func(rt.NodeID) bool {
	return func(id rt.NodeID) bool { return slices.Contains(list, id) }
}

// quorumGap returns, in words, what some nodes lack to be a write quorum; empty if they are one.
func quorumGap(set layout.Set, has func(rt.NodeID) bool) string {
	switch lacking := set.Lacking(has); {
	case set.Writes(has):
		return ""
	case len(lacking) > 0:
		return fmt.Sprintf("%d of %d zones must answer, missing %s", set.Write, len(set.Zones),
			strings.Join(lacking, " and "))
	}
	return fmt.Sprintf("%d of %d storage nodes must answer, and %d can", set.Write, len(set.Nodes),
		layout.Count(set.Nodes, has))
}

// undecided says, in words, which unreachable voters keep the others from a quorum; empty if none do.
func (c *Cluster) undecided(cache *derived) string {
	for _, set := range cache.Global.Live {
		if why := quorumGap(set, c.reaches); why != "" {
			return why
		}
	}
	return ""
}
