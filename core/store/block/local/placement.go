package local

import (
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/rt"
)

// Layout provides this node's copy of the cluster layout. Its methods do not block.
type Layout interface {
	View(layout.Prefix) (migration.View, error)
}

// Placement determines which fragments and partitions the layout assigns to this node.
type Placement struct {
	env      rt.Env
	topology Layout
}

// CodeEnabled reports whether the newest layout has an erasure code.
func (pl *Placement) CodeEnabled() bool { return pl.dataFragments() > 0 }

// dataFragments returns k for the erasure code of the newest layout, or 0 if it has none.
func (pl *Placement) dataFragments() int {
	view, err := pl.topology.View(0)
	if err != nil {
		return 0
	}
	return view.Live[len(view.Live)-1].Code.Data
}

// isLayoutChanging reports whether a transaction runs in the short interval in which the store's guard knows of a
// layout that the topology does not. ReviewHoldings may miss such a transaction, so it must assume the worst.
func (pl *Placement) isLayoutChanging(r kv.Reader) bool {
	guard, _ := migration.ReadGuard(r)
	view, err := pl.topology.View(0)
	return err != nil || guard.Newest > view.Layout
}

// assignedToSelf is AssignedHolding for this node, within a transaction. While the layout is changing, only a copy
// is certain to cover the assignment.
func (pl *Placement) assignedToSelf(r kv.Reader, h Hash) (assigned Holding, isReplica bool) {
	changing := pl.isLayoutChanging(r)
	view, err := pl.topology.View(layout.PrefixOf(h[:]))
	if err != nil || changing {
		return Holding{}, true
	}
	return AssignedHolding(view, pl.env.Self())
}

// isMisplaced reports whether held is a fragment that the layout does not assign to this node. A former replica
// keeps its fragment until the migration drops its references.
func (pl *Placement) isMisplaced(r kv.Reader, h Hash, held Holding) bool {
	if held.IsCopy() {
		return false
	}
	assigned, isReplica := pl.assignedToSelf(r, h)
	return isReplica && held != assigned
}

// remainsInSmallerSet reports whether a block is migrating to a smaller replica set that includes this node.
func (pl *Placement) remainsInSmallerSet(h Hash) bool {
	view, err := pl.topology.View(layout.PrefixOf(h[:]))
	return err == nil && len(view.Live) == 2 && len(view.Live[1].Nodes) < len(view.Live[0].Nodes) &&
		slices.Contains(view.Live[1].Nodes, pl.env.Self())
}
