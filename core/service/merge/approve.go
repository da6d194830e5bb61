package merge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// memberState is a member's view of the cluster before a merge.
type memberState struct {
	Layouts migration.Layouts `cbor:"1,keyasint"`
}

// methodInspect has a member complete its rollback check, and returns its layouts.
var methodInspect = rpc.NewMethod[struct{}, memberState]("merge.inspect", rpc.Meta)

func (m *Merger) handleInspect(ctx context.Context, from rt.NodeID, _ *struct{}) (*memberState, error) {
	// The caller has the documents of all members. Any other node may be the only one that can expose a rollback of
	// this store, which would otherwise take part as if it were in sync.
	for _, n := range m.config.Cluster.Status().Nodes {
		if n.ID != from && !n.Unconfirmed {
			continue
		}
		if err := m.config.Cluster.FetchDocument(ctx, n.ID); err != nil {
			return nil, fmt.Errorf("contact %s: %w", m.config.Cluster.Describe(n.ID), err)
		}
	}
	return &memberState{Layouts: m.config.Cluster.Layouts()}, nil
}

// Approve starts a merge of the deadlocked partitions, which gives up the writes that no member has any more. If it
// returns members that are still writing their snapshots, nothing has been approved, and the caller should call it
// again. Approving a merge that is running changes nothing.
//
// Errors: ErrNotNeeded, ErrBlocked, ErrLayoutConflict, ErrSnapshot; store errors.
func (m *Merger) Approve(ctx context.Context, skipSnapshots bool) (waitingFor []rt.NodeID, err error) {
	if err := m.checkMembers(ctx); err != nil {
		return nil, err
	}
	if m.IsApproved() {
		return nil, nil
	}
	state := m.currentState()
	if !skipSnapshots {
		if waitingFor, err = m.takeSnapshots(ctx, state); err != nil {
			return waitingFor, err
		}
		if len(waitingFor) > 0 {
			return waitingFor, nil
		}
	}

	// Another member may have the record of an earlier merge, whose timestamp this one must exceed.
	if err := m.syncGlobalTables(ctx); err != nil {
		return nil, err
	}
	raw, err := codec.Marshal(state)
	if err == nil {
		err = m.config.Pause.BeginMerge(ctx, raw)
	}
	if err != nil {
		return nil, fmt.Errorf("record the approval: %w", err)
	}
	m.config.Env.Warn("an operator has approved a merge of the replicas; recent writes may be lost")

	// The approval stands even if this fails, because anti-entropy delivers it too.
	if err := m.syncGlobalTables(ctx); err != nil {
		m.config.Env.Warn("not all nodes know of the merge yet", "err", err)
	}
	return nil, nil
}

// checkMembers checks that there is a deadlock, and that all members are able to merge under the same layout.
func (m *Merger) checkMembers(ctx context.Context) error {
	cluster := m.config.Cluster
	offline := m.callMembers(ctx, cluster.FetchDocument)
	if err := m.checkDeadlock(); err != nil {
		return err
	}
	if offline != nil {
		return offline
	}
	members, err := m.inspectMembers(ctx)
	if err == nil {
		err = m.checkNoConflict(members)
	}
	if err != nil {
		return err
	}

	// After this node has adopted the newest layout, it may complete the majority that the others wait for.
	newest := slices.MaxFunc(members, func(a, b memberLayouts) int {
		return cmp.Compare(a.NewestNumber(), b.NewestNumber())
	})
	if newest.NewestNumber() > cluster.LayoutNumber() {
		if err := cluster.AdoptLayouts(ctx, newest.Layouts); err != nil {
			return fmt.Errorf("adopt the layout of %s: %w", cluster.Describe(newest.id), err)
		}
		if members, err = m.inspectMembers(ctx); err != nil {
			return err
		}
	}
	for _, member := range members {
		if member.NewestNumber() < newest.NewestNumber() {
			return fmt.Errorf("%w: node %s has layout version %d, and too few nodes can confirm version %d to it: "+
				"run this command on that node", ErrBlocked, cluster.Describe(member.id), member.NewestNumber(),
				newest.NewestNumber())
		}
	}
	return m.checkDeadlock()
}

func (m *Merger) checkDeadlock() error {
	if !m.config.Cluster.Routing().HasDeadlock() {
		return fmt.Errorf("%w: every replica is in sync, or can catch up from the others without losing data",
			ErrNotNeeded)
	}
	return nil
}

// memberLayouts holds the layouts that a member has reported.
type memberLayouts struct {
	id rt.NodeID
	migration.Layouts
}

// inspectMembers returns the layouts of all members, sorted by node ID.
func (m *Merger) inspectMembers(ctx context.Context) (members []memberLayouts, err error) {
	err = m.callMembers(ctx, func(ctx context.Context, id rt.NodeID) error {
		state, err := methodInspect.Call(ctx, m.config.Endpoint, id, &struct{}{})
		if err == nil {
			m.lock.Lock()
			defer m.lock.Unlock()
			members = append(members, memberLayouts{id, state.Layouts})
		}
		return err
	})
	if err == nil && len(members) == 0 {
		err = errors.New("the cluster has no members left")
	}
	slices.SortFunc(members, func(a, b memberLayouts) int { return a.id.Compare(b.id) })
	return members, err
}

// checkNoConflict fails if two members remember different layouts under one version number. Parts of the cluster
// have then continued separately, and a replica's progress would refer to another assignment than the reader's.
func (m *Merger) checkNoConflict(members []memberLayouts) error {
	type claim struct {
		hash layout.Hash
		by   rt.NodeID
	}
	first := map[uint64]claim{}
	for _, member := range members {
		for _, v := range member.History() {
			other, ok := first[v.Number]
			if ok && other.hash != v.Hash {
				return fmt.Errorf("%w: version %d differs between %s and %s", ErrLayoutConflict, v.Number,
					m.config.Cluster.Describe(other.by), m.config.Cluster.Describe(member.id))
			}
			first[v.Number] = claim{v.Hash, member.id}
		}
	}
	return nil
}
