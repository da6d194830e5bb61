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

// FeatureScheduledRemoval enables ScheduleRemoval.
const FeatureScheduledRemoval feature.Feature = 8

// departureInterval is the minimum interval between attempts to advance the scheduled removals.
const departureInterval = 10 * time.Second

// ScheduleRemoval makes the cluster remove a member as soon as the others have its data. next is the version that
// ApplyVersion would take, or nil for the live one, and must give the member no role. It is applied now, or when the
// running migration has ended, provided that the staged changes still lead to it. Staging a role for the member cancels
// its removal.
//
// Errors: ErrUpgradeUnfinished, ErrNotMember, ErrNoLayout, ErrHasData, ErrUnsuitable, ErrChanged. If another version
// is chosen meanwhile, the removal stays scheduled despite the error.
func (c *Cluster) ScheduleRemoval(ctx context.Context, node rt.NodeID, next *layout.Version) error {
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
		if _, hasRole := approved.Role(node); hasRole {
			return doc, fmt.Errorf("node %s has a role in layout version %d: %w", node.Short(), approved.Number,
				ErrHasData)
		}
		return document{Staged: layout.StagedChanges{}.WithDeparture(stamp, node, approved)}, nil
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

// approvedVersion returns the hash of the version with which a member's removal was scheduled. isLeaving is false if it
// is not scheduled, or done.
func (d document) approvedVersion(id rt.NodeID) (version layout.Hash, isLeaving bool) {
	staged, _ := d.Staged.Roles.Get(id)
	version = staged.Value.Departure
	return version, staged.Value.Remove && version != layout.Hash{} && d.isMember(id)
}

// continueDepartures advances the scheduled removals in the background, between migrations. Only the gossip loop calls
// it.
func (c *Cluster) continueDepartures() {
	doc, now := c.docs.current(), c.env.Now()
	if doc.Layout == nil || doc.Migrating() || now < c.layouts.nextDeparture {
		return
	}
	leaving := slices.DeleteFunc(doc.memberIDs(), func(id rt.NodeID) bool {
		_, isLeaving := doc.approvedVersion(id)
		return !isLeaving
	})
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
	if !isLeaving || doc.Migrating() {
		return ErrChanged
	}

	if _, hasRole := doc.Layout.Role(id); hasRole {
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

	if c.remover.checkDrained != nil {
		if err := c.remover.checkDrained(ctx, id); err != nil {
			return err
		}
	}
	now := c.docs.current()
	if _, isLeaving := now.approvedVersion(id); !isLeaving || now.NewestNumber() != doc.NewestNumber() {
		return ErrChanged
	}
	return c.remover.RemoveEmptyMember(ctx, id)
}
