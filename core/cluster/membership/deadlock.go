package membership

import (
	"context"

	"granary/core/cluster/migration"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

// Routing returns the routing state of the current cluster document.
func (c *Cluster) Routing() *migration.RoutingState {
	_, cache := c.docs.snapshot()
	return cache.RoutingState
}

// StoreIDs returns the ID of the current store of each storage node that is not lost, in all live layouts.
func (c *Cluster) StoreIDs() (ids [][]byte) {
	doc := c.docs.current()
	for _, node := range doc.rollbackWitnesses(rt.NodeID{}) {
		ids = append(ids, doc.progressOf(node).Store)
	}
	return ids
}

// AdoptLayouts installs a peer's layout if it is newer than this node's. Gossip does that across several versions
// only if a majority confirms the layout, and after a rollback a single node may know it. Only an operator's command
// on this node may call AdoptLayouts, or a stolen member could impose any layout.
//
// Errors: an invalid layout; store errors.
func (c *Cluster) AdoptLayouts(ctx context.Context, theirs migration.Layouts) error {
	return c.updateDocument(ctx, func(doc document, _ hlc.Stamp) (document, error) {
		if theirs.NewestNumber() <= doc.NewestNumber() {
			return document{}, nil
		}
		if err := theirs.Validate(); err != nil {
			return doc, err
		}
		return document{Layouts: migration.Layouts{
			Layout: theirs.Layout,
			Before: theirs.Before,
			Past:   doc.FilterPeerHistory(theirs),
		}}, nil
	})
}
