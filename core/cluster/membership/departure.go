package membership

import (
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/feature"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

const (
	// FeatureScheduledRemoval enables ScheduleRemoval and ScheduleRole.
	FeatureScheduledRemoval feature.Feature = 8
	// FeatureWantedReplicas enables layout.Params.WantedReplicas and WantedRegions.
	FeatureWantedReplicas feature.Feature = 8
)

// departureInterval is the minimum interval between attempts to advance the scheduled removals.
const departureInterval = 10 * time.Second

// RolesWithout returns the desired roles after a node has left. If it is the only storage node, the members that it
// has replaced get their roles back.
func (s Status) RolesWithout(node rt.NodeID) []layout.Role {
	isLeaving := func(r layout.Role) bool { return r.Node == node }
	roles := slices.DeleteFunc(slices.Clone(s.Roles), isLeaving)
	if !slices.ContainsFunc(roles, layout.Role.IsStorageNode) {
		for _, former := range s.formerRoles {
			roles = slices.DeleteFunc(roles, func(r layout.Role) bool { return r.Node == former.Node })
			roles = append(roles, former)
		}
		slices.SortFunc(roles, func(a, b layout.Role) int { return a.Node.Compare(b.Node) })
	}
	return slices.DeleteFunc(roles, isLeaving)
}

// FitParams is layout.Params.FitTo, with a result that the cluster's feature level can store.
func (s Status) FitParams(p layout.Params, roles []layout.Role) layout.Params {
	p = p.FitTo(roles)
	if s.Level < FeatureLevel(FeatureWantedReplicas) {
		p.WantedReplicas, p.WantedRegions = 0, 0
	}
	return p
}

// layoutStatus returns a Status with only the fields that RolesWithout and FitParams need.
func (d document) layoutStatus() Status {
	s := Status{Level: d.Level}
	s.Roles, s.Params = d.effectiveStaged().DesiredRoles(d.Layout)
	if d.Layout != nil && d.Layout.Params.Replicas == 1 && d.Layout.Number > 1 {
		roles, _, _ := d.RolesAt(d.Layout.Number - 1) // without a history, there are none
		s.formerRoles = slices.DeleteFunc(slices.Clone(roles), func(r layout.Role) bool {
			return !r.IsStorageNode() || d.progressOf(r.Node).Lost || d.Layout.IsStorageNode(r.Node)
		})
	}
	return s
}

// StageDeparture stages the roles of Status.RolesWithout, and the parameters that fit them. It can be repeated.
//
// Errors: ErrUnsuitable.
func (l *LayoutChanger) StageDeparture(ctx context.Context, node rt.NodeID) error {
	return l.updateDocument(ctx, func(doc document, stamp hlc.Stamp) (document, error) {
		s := doc.layoutStatus()
		roles := s.RolesWithout(node)
		params := s.FitParams(s.Params, roles)
		if err := params.Validate(); err != nil {
			return doc, fmt.Errorf("%w: %w", ErrUnsuitable, err)
		}
		return doc.stagingDelta(roles, params, stamp), nil
	})
}

// ScheduleRemoval makes the cluster remove a member as soon as the others have its data. next is the version that
// ApplyVersion would take, or nil for the live one, and must give the member no role. It is applied now, or when the
// running migration has ended, provided that the staged changes still lead to it. Staging a role for the member cancels
// its removal.
//
// Errors: ErrUpgradeUnfinished, ErrNotMember, ErrNoLayout, ErrHasData, ErrUnsuitable, ErrChanged. If another version
// is chosen meanwhile, the removal stays scheduled despite the error.
func (c *Cluster) ScheduleRemoval(ctx context.Context, node rt.NodeID, next *layout.Version) error {
	return c.schedule(ctx, node, next, true)
}

// ScheduleRole is like ScheduleRemoval for a version in which the member stays, with another role.
func (c *Cluster) ScheduleRole(ctx context.Context, node rt.NodeID, next *layout.Version) error {
	return c.schedule(ctx, node, next, false)
}

func (c *Cluster) schedule(ctx context.Context, node rt.NodeID, next *layout.Version, isRemoval bool) error {
	if err := c.RequireFeature(FeatureScheduledRemoval); err != nil {
		return err
	}
	isDue := false
	err := c.updateDocument(ctx, func(doc document, stamp hlc.Stamp) (document, error) {
		approved := doc.Layout
		switch {
		case !doc.isMember(node):
			return doc, fmt.Errorf("node %s: %w", node.Short(), ErrNotMember)
		case doc.Layout == nil:
			return doc, ErrNoLayout
		case next != nil:
			if err := doc.checkSuccessor(next); err != nil {
				return doc, err
			}
			approved, isDue = next, !doc.Migrating()
		}
		switch _, hasRole := approved.Role(node); {
		case hasRole && isRemoval:
			return doc, fmt.Errorf("node %s has a role in layout version %d: %w", node.Short(), approved.Number,
				ErrHasData)
		case !hasRole && !isRemoval:
			return doc, fmt.Errorf("%w: node %s has no role in version %d", ErrUnsuitable, node.Short(),
				approved.Number)
		}
		return document{Staged: layout.StagedChanges{}.WithApproval(stamp, node, approved)}, nil
	})
	if err != nil {
		return err
	}
	if !isDue {
		return nil
	}

	// continueDepartures may be proposing the same version, and repeats a failed attempt.
	// Only the choice of another version is final.
	err = c.layouts.ApplyVersion(ctx, next)
	if live := c.docs.current().Layout; live.Number >= next.Number && live.Hash() != next.Hash() {
		return err
	}
	return nil
}

// approvedVersion returns the hash of the version with which a member's removal or role was scheduled. isLeaving is
// set for a removal that is not done.
func (d document) approvedVersion(id rt.NodeID) (version layout.Hash, isLeaving bool) {
	staged, _ := d.Staged.Roles.Get(id)
	version = staged.Value.Approved
	return version, staged.Value.Remove && version != layout.Hash{} && d.isMember(id)
}

// isScheduled reports whether a member's removal or role has been scheduled, and has not taken effect.
func (d document) isScheduled(id rt.NodeID) bool {
	approved, isLeaving := d.approvedVersion(id)
	if isLeaving || approved == (layout.Hash{}) {
		return isLeaving
	}
	pending, _ := d.effectiveStaged().Pending(d.Layout)
	return slices.ContainsFunc(pending, func(c layout.RoleChange) bool { return c.Node == id && c.To != nil })
}

// continueDepartures advances the scheduled removals and roles in the background, between migrations. Only the gossip
// loop calls it.
func (c *Cluster) continueDepartures() {
	doc, now := c.docs.current(), c.env.Now()
	if doc.Layout == nil || doc.Migrating() || now < c.layouts.nextDeparture {
		return
	}
	leaving := slices.DeleteFunc(doc.memberIDs(), func(id rt.NodeID) bool { return !doc.isScheduled(id) })
	if len(leaving) == 0 || !c.layouts.isFirstStorageNode(doc) {
		return
	}

	c.layouts.nextDeparture = now + departureInterval
	c.group.Go("continue removals", func(ctx context.Context) error {
		for _, id := range leaving {
			if err := c.continueDeparture(ctx, id); err != nil {
				c.env.Debug("a scheduled removal has to wait", "node", id.Short(), "err", err)
			}
		}
		return nil
	})
}

// continueDeparture takes the next step in the removal of a member: it applies the approved version, or removes the
// member.
func (c *Cluster) continueDeparture(ctx context.Context, id rt.NodeID) error {
	if err := c.gossip.syncWithVoters(ctx); err != nil { // an operator may have cancelled it on another node
		return err
	}
	doc := c.docs.current()
	approved, isLeaving := doc.approvedVersion(id)
	if !doc.isScheduled(id) || doc.Migrating() {
		return ErrChanged
	}

	if _, hasRole := doc.Layout.Role(id); hasRole || !isLeaving {
		next, err := doc.effectiveStaged().NextVersion(doc.Layout)
		if err != nil {
			return err
		}
		if next.Hash() != approved {
			return ErrChanged
		}
		_, err = c.layouts.applyVersion(ctx, next)
		return err
	}

	if c.config.CheckDrained != nil {
		if err := c.config.CheckDrained(ctx, id); err != nil {
			return err
		}
	}
	now := c.docs.current()
	if _, isLeaving := now.approvedVersion(id); !isLeaving || now.NewestNumber() != doc.NewestNumber() {
		return ErrChanged
	}
	return c.remover.RemoveEmptyMember(ctx, id)
}
