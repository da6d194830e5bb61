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

// SyncWithVoters gossips with a quorum of the voters, so that this node learns all changes staged on them. Before the
// first layout it gossips with the founder.
//
// Errors: ErrNoCluster; ErrNotReady if too few voters respond.
func (c *Cluster) SyncWithVoters(ctx context.Context) error {
	return c.gossip.syncWithVoters(ctx)
}

// syncWithVoters implements Cluster.SyncWithVoters.
func (g *gossiper) syncWithVoters(ctx context.Context) error {
	doc, cache := g.docs.snapshot()
	self := g.env.Self()
	switch {
	case len(doc.ID) == 0:
		return ErrNoCluster
	case doc.Layout == nil && doc.Founder == self:
		return nil
	case doc.Layout == nil:
		if err := g.gossipWith(ctx, doc.Founder, true); err != nil {
			return fmt.Errorf("contact %s, the founder of the cluster: %w", g.docs.describe(doc.Founder), err)
		}
		return nil
	}

	set := cache.Global.Live[len(cache.Global.Live)-1]
	results := rt.NewQueue[nodeCallResult](g.env, len(set.Nodes))
	for _, id := range set.Nodes {
		g.group.Go("cluster sync", func(context.Context) error {
			var err error
			if id != self {
				err = g.gossipWith(ctx, id, true)
			}
			results.TryPut(nodeCallResult{id, err})
			return nil
		})
	}
	return g.awaitQuorum(ctx, set, results)
}

// awaitQuorum waits until a write quorum of set has responded, and then until the remaining nodes respond or
// the hedge delay expires.
//
// Errors: ErrNotReady.
func (g *gossiper) awaitQuorum(ctx context.Context, set layout.QuorumSet, results *rt.Queue[nodeCallResult]) error {
	var good, bad []rt.NodeID
	var silent []string
	for len(good)+len(bad) < len(set.Nodes) {
		var h nodeCallResult
		var ended error
		if enough := set.HasWriteQuorum(containedIn(good)); enough {
			h, ended = results.GetFor(ctx, g.peers.hedgeDelay(set.Nodes))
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

		g.env.Debug("a voter has not answered", "node", h.node.Short(), "err", h.err)
		bad, silent = append(bad, h.node), append(silent, g.docs.describe(h.node))
		failed := containedIn(bad)
		if left := func(id rt.NodeID) bool { return !failed(id) }; !set.HasWriteQuorum(left) {
			return fmt.Errorf("%w: %s. No answer came from %s: switch on the nodes that are only off, and try again",
				ErrNotReady, describeQuorumShortfall(set, left), strings.Join(silent, " and "))
		}
	}
	return nil
}

// gossipWithAll exchanges documents with all active members.
func (g *gossiper) gossipWithAll(ctx context.Context) error {
	all := g.docs.current().activeMembers()
	answered, _ := g.callAll(ctx, all, g.fetchDocument)
	return upgradeBlockedError(g.docs, "no answer", slices.DeleteFunc(all, containedIn(answered)))
}

// containedIn returns a predicate that reports whether a node is in list.
func containedIn(list []rt.NodeID) func(rt.NodeID) bool {
	return func(id rt.NodeID) bool { return slices.Contains(list, id) }
}

// describeQuorumShortfall describes why the nodes that satisfy has fall short of a write quorum, or returns
// an empty string
// if they form one.
func describeQuorumShortfall(set layout.QuorumSet, has func(rt.NodeID) bool) string {
	switch lacking := set.ZonesBelowQuorum(has); {
	case set.HasWriteQuorum(has):
		return ""
	case len(lacking) > 0:
		return fmt.Sprintf("%d of %d zones must answer, missing %s", set.Write, len(set.Zones),
			strings.Join(lacking, " and "))
	}
	return fmt.Sprintf("%d of %d storage nodes must answer, and %d can", set.Write, len(set.Nodes),
		layout.CountNodes(set.Nodes, has))
}

// describeMissingVoters describes the unreachable voters that prevent a quorum, or returns an empty string if a
// quorum is reachable.
func (c *Cluster) describeMissingVoters(cache *derivedState) string {
	for _, set := range cache.Global.Live {
		if why := describeQuorumShortfall(set, c.isReachable); why != "" {
			return why
		}
	}
	return ""
}
