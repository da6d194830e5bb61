package membership

import (
	"context"
	"fmt"
	"slices"

	"granary/core/layout"
)

// grownReplicas is the replica count to which a single-node cluster grows automatically. Two replicas would
// reduce write availability, since every write would need both nodes.
const grownReplicas = 3

// AutoGrowthStatus is the status of a cluster with one storage node, which switches to three replicas automatically
// once three storage nodes have joined.
type AutoGrowthStatus struct {
	Missing int // number of storage nodes still needed
	// Plain is true if the data is encrypted at rest but a new node does not encrypt. An operator must then
	// apply the layout manually.
	Plain bool
}

// growthStatus returns the status of automatic growth, or nil if the layout has several storage nodes or an
// operator has staged a different replica count.
func (d document) growthStatus() *AutoGrowthStatus {
	if d.Layout == nil || d.Layout.Params.Replicas > 1 || len(d.Layout.StorageNodes()) > 1 {
		return nil
	}
	roles, params := d.effectiveStaged().DesiredRoles(d.Layout)
	if params.Replicas != 1 && params.Replicas != grownReplicas {
		return nil
	}
	roles = slices.DeleteFunc(roles, func(r layout.Role) bool { return !r.IsStorageNode() })
	plain := d.allEncrypted() && slices.ContainsFunc(roles, func(r layout.Role) bool { return d.isUnencrypted(r.Node) })
	return &AutoGrowthStatus{Missing: max(0, grownReplicas-len(roles)), Plain: plain}
}

// maybeGrowToThreeReplicas applies a three-replica layout if this node is the only storage node, and enough new storage
// nodes are staged and reachable.
func (l *LayoutChanger) maybeGrowToThreeReplicas(doc document) {
	g, now := doc.growthStatus(), l.env.Now()
	if g == nil || g.Missing > 0 || g.Plain || doc.Migrating() || !doc.Layout.IsStorageNode(l.env.Self()) ||
		now < l.nextAutoApply {
		return
	}

	roles, params := doc.effectiveStaged().DesiredRoles(doc.Layout)
	if slices.ContainsFunc(roles, func(r layout.Role) bool { return r.IsStorageNode() && !l.isReachable(r.Node) }) {
		return
	}

	l.nextAutoApply, params.Replicas = now+autoApplyInterval, grownReplicas
	l.group.Go("make three copies", func(ctx context.Context) error {
		v, err := layout.Assign(roles, params, doc.Layout)
		if err == nil {
			err = l.applyIfDataFits(ctx, v)
		}
		if err != nil && ctx.Err() == nil {
			l.env.Warn("could not switch to three replicas: the data still has only one", "err", err)
		}
		return nil
	})
}

// applyIfDataFits applies a version with more replicas, provided that it has capacity for the stored data.
func (l *LayoutChanger) applyIfDataFits(ctx context.Context, v *layout.Version) error {
	if l.config.CheckDataFits != nil {
		if err := l.config.CheckDataFits(ctx, v); err != nil {
			return fmt.Errorf("%w: %w", ErrUnsuitable, err)
		}
	}

	if err := l.StageParams(ctx, func(p *layout.Params) { p.Replicas = v.Params.Replicas }); err != nil {
		return err
	}
	_, err := l.applyVersion(ctx, v)
	if err == nil {
		l.env.Info("applied a new layout with three replicas", "version", v.Number)
	}
	return err
}
