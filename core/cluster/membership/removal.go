package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

// notifyRemovedTimeout is the timeout for notifying a removed member of its removal.
const notifyRemovedTimeout = time.Second

// ErrNoMajority indicates that too few members consented to a removal.
var ErrNoMajority = errors.New("a majority of the other storage nodes must agree")

// Remover removes members, and notifies them of their removal. It is safe for concurrent use.
type Remover struct {
	*localNode
	gossip         *gossiper
	consents       *removalConsents
	updateDocument updateFunc
	reassign       func(context.Context) (uint64, error) // see LayoutChanger.reassignRemovedNodes

	// inProgress holds the removed members that are being notified, and notified holds the ones that need no
	// further notice. Both are guarded by docs.lock.
	inProgress, notified map[rt.NodeID]bool
}

// skipEarlierRemovals marks the members that were removed before this start as notified. Only Open calls it.
func (rm *Remover) skipEarlierRemovals() {
	for id, m := range rm.docs.doc.Members.All() {
		rm.notified[id] = m.Removed
	}
}

// isNotifying reports whether a removed member is being notified. The caller must hold docs.lock.
func (rm *Remover) isNotifying(id rt.NodeID) bool { return rm.inProgress[id] }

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
func (rm *Remover) RemoveEmptyMember(ctx context.Context, node rt.NodeID) error {
	doc := rm.docs.current()
	for _, v := range []*layout.Version{doc.Layout, doc.Before} {
		if v != nil && doc.IsLive(v.Number) && slices.Contains(v.StorageNodes(), node) {
			return fmt.Errorf("node %s stores data in layout version %d: %w", node.Short(), v.Number, ErrHasData)
		}
	}
	_, routing := rm.docs.snapshot()
	if routing.MayHoldLastFragments(node) {
		return fmt.Errorf("node %s may have fragments of partitions that have too few replicas in sync to decode "+
			"their blocks: %w", node.Short(), ErrHasData)
	}
	if slices.Contains(routing.StandIns(), node) {
		return fmt.Errorf("node %s may have the last copy of partitions whose replicas were lost: %w", node.Short(),
			ErrHasData)
	}
	_, err := rm.removeMember(ctx, node)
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
func (rm *Remover) RemoveNow(ctx context.Context, node rt.NodeID) (r RemovalResult, err error) {
	if node == rm.env.Self() {
		return r, fmt.Errorf("%w other than this one", ErrNotMember)
	}
	if r.Unnotified, err = rm.removeMember(ctx, node); err != nil {
		return r, err
	}
	r.Layout, r.Delay = rm.reassign(ctx)
	return r, nil
}

// removeMember removes a member with the consent of a majority, and returns the members that could not be
// notified.
func (rm *Remover) removeMember(ctx context.Context, node rt.NodeID) (unnotified []rt.NodeID, err error) {
	doc := rm.docs.current()
	switch _, ok := doc.Members.Get(node); {
	case !ok:
		return nil, fmt.Errorf("node %s: %w", node.Short(), ErrNotMember)
	case node == doc.Founder && doc.Layout == nil:
		return nil, fmt.Errorf("node %s: %w: it applies the first layout", node.Short(), ErrFounder)
	}

	others := slices.DeleteFunc(doc.memberIDs(), func(id rt.NodeID) bool { return id == node })
	request := rm.consents.signedRemovalRequest(node)
	agreed, err := rm.callAll(ctx, others, func(ctx context.Context, id rt.NodeID) error {
		_, err := methodConsent.Call(ctx, rm.endpoint, id, request)
		return err
	})

	if judges := doc.votersExcept(node); !judges.HasWriteQuorum(containedIn(agreed)) {
		rm.env.Warn("too few members consented to a removal", "node", node.Short(), "err", err)
		for _, kind := range []error{ErrManyRemovals, ErrNoVoter, ErrSkew} {
			if errors.Is(err, kind) {
				return nil, fmt.Errorf("node %s was not removed: %w", node.Short(), kind)
			}
		}
		return nil, fmt.Errorf("node %s was not removed, and nothing changed: %w: %s", node.Short(),
			ErrNoMajority, describeQuorumShortfall(judges, containedIn(agreed)))
	}

	err = rm.updateDocument(ctx, func(document, hlc.Stamp) (document, error) {
		return document{Members: memberMap{}.JoinKey(node, memberEntry{Removed: true})}, nil
	})
	if err != nil {
		return nil, err
	}

	notified, _ := rm.callAll(ctx, agreed, func(ctx context.Context, id rt.NodeID) error {
		if id == rm.env.Self() {
			return nil
		}
		return rm.gossip.gossipWith(ctx, id, true)
	})
	return slices.DeleteFunc(others, containedIn(notified)), nil
}

// disconnectRemoved closes the connections to removed members. It notifies each of them once, because no
// member will respond to them afterwards.
func (rm *Remover) disconnectRemoved() {
	if rm.endpoint == nil {
		return
	}
	doc := rm.docs.current()
	for id, m := range doc.Members.All() {
		if !m.Removed || id == rm.env.Self() {
			continue
		}
		rm.docs.lock.Lock()
		parting, told := rm.inProgress[id], rm.notified[id]
		rm.inProgress[id], rm.notified[id] = parting || !told, true
		rm.docs.lock.Unlock()
		if parting {
			continue
		}
		rm.endpoint.Disconnect(id)
		if !told {
			rm.group.Go("farewell", func(ctx context.Context) error { rm.notifyRemoved(ctx, doc.ID, id); return nil })
		}
	}
}

// notifyRemoved sends a removed member, over a new connection, a document that contains only its removal.
func (rm *Remover) notifyRemoved(ctx context.Context, cluster []byte, id rt.NodeID) {
	ctx, cancel := rm.env.WithTimeout(ctx, notifyRemovedTimeout)
	defer cancel()
	notice := encodeDocument(document{ID: cluster, Members: memberMap{}.JoinKey(id, memberEntry{Removed: true})})
	_, err := methodGossip.Call(ctx, rm.endpoint, id, &gossipRequest{Digest: notice.digest, Doc: notice.raw})
	if err != nil {
		rm.env.Debug("a removed node could not be notified", "node", id.Short(), "err", err)
	}
	rm.docs.lock.Lock()
	delete(rm.inProgress, id)
	rm.docs.lock.Unlock()
	rm.endpoint.Disconnect(id)
}
