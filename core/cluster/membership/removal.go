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
	// farewellTime bounds how long a node tries to tell a removed member of its removal.
	farewellTime = time.Second
	// repairEvery is the time between two attempts to replace the copies of removed nodes.
	repairEvery = 30 * time.Second
)

// ErrNoMajority means that too few members have agreed to a removal.
var ErrNoMajority = errors.New("a majority of the other storage nodes must agree")

// removals has what this node knows of removals beyond its document. The cluster's lock guards it.
type removals struct {
	// parting are the removed members that are being told, told those that need not be.
	parting, told map[rt.NodeID]bool
}

func newRemovals(doc document) removals {
	r := removals{parting: map[rt.NodeID]bool{}, told: map[rt.NodeID]bool{}}
	for id, m := range doc.Members.All() {
		r.told[id] = m.Removed
	}
	return r
}

// judges returns the members whose majority decides on the removal of a node: the other storage nodes of the
// newest layout. Before the first one these are all other members.
func (d document) judges(node rt.NodeID) layout.Set {
	absent := func(id rt.NodeID) bool { return id == node || !d.present(id) || d.progressOf(id).Lost }
	if d.Layout == nil {
		return layout.Majority(0, slices.DeleteFunc(d.members(), absent))
	}
	return layout.Voters(d.Number(), slices.DeleteFunc(slices.Clone(d.Layout.Roles),
		func(r layout.Role) bool { return !r.Stores() || absent(r.Node) }))
}

// Remove removes a member for good. It refuses a member to which a live layout gives partitions, and the
// founder before the first layout.
//
// Errors: ErrNotMember, ErrHasData, ErrFounder, ErrNoMajority.
func (c *Cluster) Remove(ctx context.Context, node rt.NodeID) error {
	doc := c.document()
	for _, v := range []*layout.Version{doc.Layout, doc.Before} {
		if v != nil && doc.Lives(v.Number) && slices.Contains(v.StorageNodes(), node) {
			return fmt.Errorf("node %s stores data in layout version %d: %w", node.Short(), v.Number,
				ErrHasData)
		}
	}
	_, err := c.remove(ctx, node)
	return err
}

// Removal says how far a removal has come.
type Removal struct {
	// Unheard are the members that were not told. They learn of it when they are back.
	Unheard []rt.NodeID
	// Layout is the newest version of the layout. If Delay is empty, it gives the node's partitions to
	// others.
	Layout uint64
	// Delay says why there is no such version yet.
	Delay error
}

// RemoveNow removes a member for good, though it stores data and may still run. The copies that it has count
// as lost. If the other nodes can hold them, a new layout says where they are made again; during a migration
// that waits until it has ended, and the removal does not.
//
// Errors: ErrNotMember, ErrFounder, ErrNoMajority; nothing has changed then.
func (c *Cluster) RemoveNow(ctx context.Context, node rt.NodeID) (r Removal, err error) {
	if node == c.env.Self() {
		return r, fmt.Errorf("%w other than this one", ErrNotMember)
	}
	if r.Unheard, err = c.remove(ctx, node); err != nil {
		return r, err
	}
	r.Layout, r.Delay = c.repair(ctx)
	return r, nil
}

// remove removes a member with the consent of a majority, and returns the members that it could not tell.
func (c *Cluster) remove(ctx context.Context, node rt.NodeID) (unheard []rt.NodeID, err error) {
	doc := c.document()
	switch _, ok := doc.Members.Get(node); {
	case !ok:
		return nil, fmt.Errorf("node %s: %w", node.Short(), ErrNotMember)
	case node == doc.Founder && doc.Layout == nil:
		return nil, fmt.Errorf("node %s: %w: it makes the first one", node.Short(), ErrFounder)
	}
	others := slices.DeleteFunc(doc.members(), func(id rt.NodeID) bool { return id == node })
	request := c.signedRequest(node)
	agreed, err := c.askAll(ctx, others, func(ctx context.Context, id rt.NodeID) error {
		_, err := methodConsent.Call(ctx, c.endpoint, id, request)
		return err
	})
	if judges := doc.judges(node); !judges.Writes(in(agreed)) {
		c.env.Warn("members have not agreed to a removal", "node", node.Short(), "err", err)
		for _, kind := range []error{ErrManyRemovals, ErrNoVoter, ErrSkew} {
			if errors.Is(err, kind) {
				return nil, fmt.Errorf("node %s was not removed: %w", node.Short(), kind)
			}
		}
		return nil, fmt.Errorf("node %s was not removed, and nothing changed: %w: %s", node.Short(),
			ErrNoMajority, quorumGap(judges, in(agreed)))
	}
	err = c.change(ctx, func(document, hlc.Stamp) (document, error) {
		return document{Members: members{}.With(node, membership{Removed: true})}, nil
	})
	if err != nil {
		return nil, err
	}
	told, _ := c.askAll(ctx, agreed, func(ctx context.Context, id rt.NodeID) error {
		if id == c.env.Self() {
			return nil
		}
		return c.exchange(ctx, id, true)
	})
	return slices.DeleteFunc(others, in(told)), nil
}

// askAll calls f for all nodes at once, and returns those where it succeeded, in order, with the errors of
// the others.
func (c *Cluster) askAll(ctx context.Context, nodes []rt.NodeID, f func(context.Context, rt.NodeID) error) (
	good []rt.NodeID, fails error) {
	ctx, cancel := c.env.WithTimeout(ctx, gossipTimeout)
	defer cancel()
	results := rt.NewQueue[syncResult](c.env, max(1, len(nodes)))
	for _, id := range nodes {
		c.group.Go("cluster ask", func(context.Context) error {
			results.TryPut(syncResult{id, f(ctx, id)})
			return nil
		})
	}
	for range nodes {
		r, err := results.Get(ctx)
		if err != nil {
			break
		}
		if r.err != nil {
			fails = errors.Join(fails, r.err)
			continue
		}
		good = append(good, r.node)
	}
	slices.SortFunc(good, rt.NodeID.Compare)
	return good, fails
}

// disconnectRemoved closes the connections with removed members, and tells each of its removal, once: no
// member will answer it later.
func (c *Cluster) disconnectRemoved() {
	if c.endpoint == nil {
		return
	}
	doc := c.document()
	for id, m := range doc.Members.All() {
		if !m.Removed || id == c.env.Self() {
			continue
		}
		c.lock.Lock()
		parting, told := c.removals.parting[id], c.removals.told[id]
		c.removals.parting[id], c.removals.told[id] = parting || !told, true
		c.lock.Unlock()
		if parting {
			continue
		}
		c.endpoint.Disconnect(id)
		if !told {
			c.group.Go("farewell", func(ctx context.Context) error { c.dismiss(ctx, doc.ID, id); return nil })
		}
	}
}

// dismiss tells a removed member that it is removed, and nothing else, over a new connection.
func (c *Cluster) dismiss(ctx context.Context, cluster []byte, id rt.NodeID) {
	ctx, cancel := c.env.WithTimeout(ctx, farewellTime)
	defer cancel()
	raw, err := codec.Marshal(document{ID: cluster, Members: members{}.With(id, membership{Removed: true})})
	if err == nil {
		_, err = methodGossip.Call(ctx, c.endpoint, id, &gossipRequest{Digest: blake3.Sum256(raw), Doc: raw})
	}
	if err != nil {
		c.env.Debug("a removed node could not be told", "node", id.Short(), "err", err)
	}
	c.lock.Lock()
	delete(c.removals.parting, id)
	c.lock.Unlock()
	c.endpoint.Disconnect(id)
}

// remaining returns the roles of the live layout without those of removed nodes.
func (d document) remaining() []layout.Role {
	return slices.DeleteFunc(slices.Clone(d.Layout.Roles),
		func(r layout.Role) bool { return d.removed(r.Node) })
}

// needsRepair reports whether the newest layout gives partitions to a removed node.
func (d document) needsRepair() bool {
	return d.Layout != nil && slices.ContainsFunc(d.Layout.StorageNodes(), d.removed)
}

// repair applies the live layout without the removed nodes, if they have partitions in it. Other staged
// changes stay staged. It returns the number of the newest version.
//
// Errors: ErrUnsuitable if the remaining nodes are too few; those of Apply.
func (c *Cluster) repair(ctx context.Context) (uint64, error) {
	doc := c.document()
	switch {
	case !doc.needsRepair():
		return doc.Number(), nil
	case doc.Migrating():
		return doc.Number(), fmt.Errorf("%w: version %d is not retired", ErrUnsettled, doc.Before.Number)
	}
	v, err := layout.Assign(doc.remaining(), doc.Layout.Params, doc.Layout)
	if err != nil {
		return doc.Number(), fmt.Errorf("%w: %w", ErrUnsuitable, err)
	}
	return c.apply(ctx, v)
}

// repairInTurn applies the layout that replaces the copies of removed nodes, if no operator did: a migration
// was in the way, or the operator's node stopped. The first storage node in reach does it.
func (c *Cluster) repairInTurn(doc document) {
	now := c.env.Now()
	if !doc.needsRepair() || doc.Migrating() || now < c.repairAt {
		return
	}
	first := slices.IndexFunc(doc.Layout.StorageNodes(), func(id rt.NodeID) bool {
		return !doc.removed(id) && c.reaches(id)
	})
	if first < 0 || doc.Layout.StorageNodes()[first] != c.env.Self() {
		return
	}
	c.repairAt = now + repairEvery
	c.group.Go("replace copies of removed nodes", func(ctx context.Context) error {
		if number, err := c.repair(ctx); err != nil {
			c.env.Debug("the copies of removed nodes are not replaced yet", "err", err)
		} else {
			c.env.Info("a new layout replaces the copies of removed nodes", "version", number)
		}
		return nil
	})
}
