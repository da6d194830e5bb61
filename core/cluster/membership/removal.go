package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/zeebo/blake3"

	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

const (
	// notifyRemovedTimeout is the timeout for notifying a removed member of its removal.
	notifyRemovedTimeout = time.Second
	// autoApplyInterval is the minimum interval between automatic attempts to apply a layout, such as one
	// that replaces the replicas of removed nodes.
	autoApplyInterval = 30 * time.Second
)

// ErrNoMajority indicates that too few members consented to a removal.
var ErrNoMajority = errors.New("a majority of the other storage nodes must agree")

// removalNotices tracks which removed members this node has notified. It is guarded by Cluster.lock.
type removalNotices struct {
	// inProgress holds the removed members that are being notified, and notified holds the ones that need no
	// further notice.
	inProgress, notified map[rt.NodeID]bool
}

func newRemovalNotices(doc document) removalNotices {
	r := removalNotices{inProgress: map[rt.NodeID]bool{}, notified: map[rt.NodeID]bool{}}
	for id, m := range doc.Members.All() {
		r.notified[id] = m.Removed
	}
	return r
}

// votersExcept returns the quorum set that decides on the removal of node: the other storage nodes of the
// newest layout, or all other members before the first layout.
func (d document) votersExcept(node rt.NodeID) layout.QuorumSet {
	absent := func(id rt.NodeID) bool { return id == node || !d.isMember(id) || d.progressOf(id).Lost }
	if d.Layout == nil {
		return layout.MajorityQuorumSet(0, slices.DeleteFunc(d.memberIDs(), absent))
	}
	return layout.Voters(d.NewestNumber(), slices.DeleteFunc(slices.Clone(d.Layout.Roles),
		func(r layout.Role) bool { return !r.IsStorageNode() || absent(r.Node) }))
}

// RemoveEmptyMember permanently removes a member. It fails if a live layout assigns partitions to the member, if the
// member stands in for lost replicas or may have fragments that the current replicas need, or if it is the founder and
// there is no layout yet.
//
// Errors: ErrNotMember, ErrHasData, ErrFounder, ErrNoMajority.
func (c *Cluster) RemoveEmptyMember(ctx context.Context, node rt.NodeID) error {
	doc := c.currentDocument()
	for _, v := range []*layout.Version{doc.Layout, doc.Before} {
		if v != nil && doc.IsLive(v.Number) && slices.Contains(v.StorageNodes(), node) {
			return fmt.Errorf("node %s stores data in layout version %d: %w", node.Short(), v.Number, ErrHasData)
		}
	}
	routing := c.Routing()
	if routing.MayHoldLastFragments(node) {
		return fmt.Errorf("node %s may have fragments of partitions that have too few replicas in sync to decode "+
			"their blocks: %w", node.Short(), ErrHasData)
	}
	if slices.Contains(routing.StandIns(), node) {
		return fmt.Errorf("node %s may have the last copy of partitions whose replicas were lost: %w", node.Short(),
			ErrHasData)
	}
	_, err := c.removeMember(ctx, node)
	return err
}

// RemovalResult is the result of RemoveNow.
type RemovalResult struct {
	// Unnotified lists the members that could not be notified. They learn of the removal when they are back
	// online.
	Unnotified []rt.NodeID
	// Layout is the newest layout version. If Delay is nil, that version assigns the removed node's
	// partitions to other nodes.
	Layout uint64
	// Delay is the reason why the node's partitions have not been reassigned yet, or nil.
	Delay error
}

// RemoveNow permanently removes a member, even if it stores data and is still running. Its replicas are
// treated as lost. If the remaining nodes can hold them, a new layout is applied to rebuild them. During a
// migration the new layout is deferred until the migration ends, but the removal takes effect immediately.
//
// Errors: ErrNotMember, ErrFounder, ErrNoMajority. The cluster is unchanged after an error.
func (c *Cluster) RemoveNow(ctx context.Context, node rt.NodeID) (r RemovalResult, err error) {
	if node == c.env.Self() {
		return r, fmt.Errorf("%w other than this one", ErrNotMember)
	}
	if r.Unnotified, err = c.removeMember(ctx, node); err != nil {
		return r, err
	}
	r.Layout, r.Delay = c.reassignRemovedNodes(ctx)
	return r, nil
}

// removeMember removes a member with the consent of a majority, and returns the members that could not be
// notified.
func (c *Cluster) removeMember(ctx context.Context, node rt.NodeID) (unnotified []rt.NodeID, err error) {
	doc := c.currentDocument()
	switch _, ok := doc.Members.Get(node); {
	case !ok:
		return nil, fmt.Errorf("node %s: %w", node.Short(), ErrNotMember)
	case node == doc.Founder && doc.Layout == nil:
		return nil, fmt.Errorf("node %s: %w: it applies the first layout", node.Short(), ErrFounder)
	}

	others := slices.DeleteFunc(doc.memberIDs(), func(id rt.NodeID) bool { return id == node })
	request := c.signedRemovalRequest(node)
	agreed, err := c.callAll(ctx, others, func(ctx context.Context, id rt.NodeID) error {
		_, err := methodConsent.Call(ctx, c.endpoint, id, request)
		return err
	})

	if judges := doc.votersExcept(node); !judges.HasWriteQuorum(containedIn(agreed)) {
		c.env.Warn("too few members consented to a removal", "node", node.Short(), "err", err)
		for _, kind := range []error{ErrManyRemovals, ErrNoVoter, ErrSkew} {
			if errors.Is(err, kind) {
				return nil, fmt.Errorf("node %s was not removed: %w", node.Short(), kind)
			}
		}
		return nil, fmt.Errorf("node %s was not removed, and nothing changed: %w: %s", node.Short(),
			ErrNoMajority, describeQuorumShortfall(judges, containedIn(agreed)))
	}

	err = c.updateDocument(ctx, func(document, hlc.Stamp) (document, error) {
		return document{Members: memberMap{}.JoinKey(node, memberEntry{Removed: true})}, nil
	})
	if err != nil {
		return nil, err
	}

	notified, _ := c.callAll(ctx, agreed, func(ctx context.Context, id rt.NodeID) error {
		if id == c.env.Self() {
			return nil
		}
		return c.gossipWith(ctx, id, true)
	})
	return slices.DeleteFunc(others, containedIn(notified)), nil
}

// callAll calls f concurrently for all nodes. It returns the nodes for which f succeeded, sorted by ID, and
// the joined errors of the rest.
func (c *Cluster) callAll(ctx context.Context, nodes []rt.NodeID, f func(context.Context, rt.NodeID) error) (
	succeeded []rt.NodeID, errs error) {
	ctx, cancel := c.endpoint.WithTimeout(ctx, gossipTimeout) // a callee may have to ask other members
	defer cancel()
	results := rt.NewQueue[nodeCallResult](c.env, max(1, len(nodes)))
	for _, id := range nodes {
		c.group.Go("cluster ask", func(context.Context) error {
			results.TryPut(nodeCallResult{id, f(ctx, id)})
			return nil
		})
	}

	for range nodes {
		r, err := results.Get(ctx)
		if err != nil {
			break
		}
		if r.err != nil {
			errs = errors.Join(errs, r.err)
			continue
		}
		succeeded = append(succeeded, r.node)
	}
	slices.SortFunc(succeeded, rt.NodeID.Compare)
	return succeeded, errs
}

// disconnectRemoved closes the connections to removed members. It notifies each of them once, because no
// member will respond to them afterwards.
func (c *Cluster) disconnectRemoved() {
	if c.endpoint == nil {
		return
	}
	doc := c.currentDocument()
	for id, m := range doc.Members.All() {
		if !m.Removed || id == c.env.Self() {
			continue
		}
		c.lock.Lock()
		parting, told := c.removals.inProgress[id], c.removals.notified[id]
		c.removals.inProgress[id], c.removals.notified[id] = parting || !told, true
		c.lock.Unlock()
		if parting {
			continue
		}
		c.endpoint.Disconnect(id)
		if !told {
			c.group.Go("farewell", func(ctx context.Context) error { c.notifyRemoved(ctx, doc.ID, id); return nil })
		}
	}
}

// notifyRemoved sends a removed member, over a new connection, a document that contains only its removal.
func (c *Cluster) notifyRemoved(ctx context.Context, cluster []byte, id rt.NodeID) {
	ctx, cancel := c.env.WithTimeout(ctx, notifyRemovedTimeout)
	defer cancel()
	raw, err := codec.Marshal(document{ID: cluster, Members: memberMap{}.JoinKey(id, memberEntry{Removed: true})})
	if err == nil {
		_, err = methodGossip.Call(ctx, c.endpoint, id, &gossipRequest{Digest: blake3.Sum256(raw), Doc: raw})
	}
	if err != nil {
		c.env.Debug("a removed node could not be notified", "node", id.Short(), "err", err)
	}
	c.lock.Lock()
	delete(c.removals.inProgress, id)
	c.lock.Unlock()
	c.endpoint.Disconnect(id)
}

// remainingRoles returns the roles of the live layout, excluding lost and removed nodes.
func (d document) remainingRoles() []layout.Role {
	return slices.DeleteFunc(slices.Clone(d.Layout.Roles),
		func(r layout.Role) bool { return d.progressOf(r.Node).Lost })
}

// layoutUsesRemovedNode reports whether the newest layout assigns partitions to a removed node.
func (d document) layoutUsesRemovedNode() bool {
	return d.Layout != nil && slices.ContainsFunc(d.Layout.StorageNodes(), d.isRemoved)
}

// reassignRemovedNodes applies the live layout without the lost and removed nodes, if it assigns partitions to a
// removed one. Other staged changes remain staged. It returns the number of the newest version.
//
// Errors: ErrUnsuitable if too few nodes remain; otherwise as for ApplyStaged.
func (c *Cluster) reassignRemovedNodes(ctx context.Context) (uint64, error) {
	doc := c.currentDocument()
	switch {
	case !doc.layoutUsesRemovedNode():
		return doc.NewestNumber(), nil
	case doc.Migrating():
		return doc.NewestNumber(), fmt.Errorf("%w: version %d is not retired", ErrMigrating, doc.Before.Number)
	}
	v, err := layout.Assign(doc.remainingRoles(), doc.Layout.Params, doc.Layout)
	if err != nil {
		return doc.NewestNumber(), fmt.Errorf("%w: %w", ErrUnsuitable, err)
	}
	return c.applyVersion(ctx, v)
}

// maybeReassignRemovedNodes calls reassignRemovedNodes in the background if RemoveNow could not, because a
// migration was
// running or the operator's node stopped. Only the first reachable storage node does this.
func (c *Cluster) maybeReassignRemovedNodes(doc document) {
	now := c.env.Now()
	if !doc.layoutUsesRemovedNode() || doc.Migrating() || now < c.nextAutoApply {
		return
	}

	first := slices.IndexFunc(doc.Layout.StorageNodes(), func(id rt.NodeID) bool {
		return !doc.isRemoved(id) && c.isReachable(id)
	})
	if first < 0 || doc.Layout.StorageNodes()[first] != c.env.Self() {
		return
	}

	c.nextAutoApply = now + autoApplyInterval
	c.group.Go("replace copies of removed nodes", func(ctx context.Context) error {
		if number, err := c.reassignRemovedNodes(ctx); err != nil {
			c.env.Debug("the replicas of removed nodes are not reassigned yet", "err", err)
		} else {
			c.env.Info("applied a new layout that reassigns the replicas of removed nodes", "version", number)
		}
		return nil
	})
}
