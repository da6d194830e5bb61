package membership

import (
	"context"
	"fmt"
	"slices"

	"granary/core/layout"
)

// grownReplicas is how many copies a store of one node makes by itself. Two would be worse than one for
// writes, which then need both nodes.
const grownReplicas = 3

// Growth is the state of a store with one storage node, which makes three copies once three have joined.
type Growth struct {
	Missing int // storage nodes
	// Plain says that the data is encrypted, and a new node does not encrypt. Then an operator decides.
	Plain bool
}

// growth returns nil if the layout has several storage nodes, or an operator has staged another number of
// replicas.
func (d document) growth() *Growth {
	if d.Layout == nil || d.Layout.Params.Replicas > 1 || len(d.Layout.StorageNodes()) > 1 {
		return nil
	}
	roles, params := d.staged().Wanted(d.Layout)
	if params.Replicas != 1 && params.Replicas != grownReplicas {
		return nil
	}
	roles = slices.DeleteFunc(roles, func(r layout.Role) bool { return !r.Stores() })
	plain := d.encrypted() && slices.ContainsFunc(roles, func(r layout.Role) bool { return d.plain(r.Node) })
	return &Growth{Missing: max(0, grownReplicas-len(roles)), Plain: plain}
}

// growInTurn lets the only storage node apply the layout with three replicas, when it reaches all nodes.
func (c *Cluster) growInTurn(doc document) {
	g, now := doc.growth(), c.env.Now()
	if g == nil || g.Missing > 0 || g.Plain || doc.Migrating() || !doc.Layout.Stores(c.env.Self()) ||
		now < c.repairAt {
		return
	}
	roles, params := doc.staged().Wanted(doc.Layout)
	if slices.ContainsFunc(roles, func(r layout.Role) bool { return r.Stores() && !c.reaches(r.Node) }) {
		return
	}
	c.repairAt, params.Replicas = now+repairEvery, grownReplicas
	c.group.Go("make three copies", func(ctx context.Context) error {
		v, err := layout.Assign(roles, params, doc.Layout)
		if err == nil {
			err = c.grow(ctx, v)
		}
		if err != nil && ctx.Err() == nil {
			c.env.Warn("the data still has one copy", "err", err)
		}
		return nil
	})
}

// grow applies a version with more replicas, if it has room for the data.
func (c *Cluster) grow(ctx context.Context, v *layout.Version) error {
	if c.stored != nil {
		stored, err := c.stored()
		if err != nil {
			return err
		}
		if stored > v.Usable() {
			return fmt.Errorf("%w: %d bytes are stored, and three copies have room for %d", ErrUnsuitable,
				stored, v.Usable())
		}
	}
	if err := c.StageParams(ctx, func(p *layout.Params) { p.Replicas = v.Params.Replicas }); err != nil {
		return err
	}
	_, err := c.apply(ctx, v)
	if err == nil {
		c.env.Info("a new layout makes three copies of the data", "version", v.Number)
	}
	return err
}
