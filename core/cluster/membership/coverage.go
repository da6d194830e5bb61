package membership

import (
	"bytes"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/rt"
)

// StoreCoverage describes which rows the store of a stopped node is known to hold. The zero value covers none.
type StoreCoverage struct {
	Cluster []byte // the cluster's ID
	Name    string // the node's name

	node    rt.NodeID
	layouts []*layout.Version // the live versions with which the store was in sync
}

// ReadStoreCoverage reads the coverage of the store with the given ID.
//
// Errors: codec errors if the cluster document is missing or damaged.
func ReadStoreCoverage(r kv.Reader, storeID []byte) (StoreCoverage, error) {
	doc, err := codec.Load[document](r.Get(keyDocument), kindDocument)
	if err != nil {
		return StoreCoverage{}, err
	}
	c := StoreCoverage{Cluster: doc.ID}
	g, _ := migration.ReadGuard(r)
	for id, m := range doc.Members.All() {
		if len(storeID) == 0 || !bytes.Equal(m.Progress.Store, storeID) {
			continue
		}
		c.node, c.Name = id, m.Info.Value.Name
		for _, v := range []*layout.Version{doc.Layout, doc.Before} {
			// Behind a read fence, writes no longer have to reach the replicas of the older version.
			if v != nil && max(g.Since, g.ReadFence) <= v.Number && v.Number <= g.Synced &&
				(v == doc.Layout || g.ReadFenceStep == 0) {
				c.layouts = append(c.layouts, v)
			}
		}
	}
	return c, nil
}

// InSync reports whether the store had finished copying the rows that some live layout assigns to it.
func (c StoreCoverage) InSync() bool { return len(c.layouts) > 0 }

// Covers reports whether the store was an in-sync replica of the rows with a hash prefix.
func (c StoreCoverage) Covers(p layout.Prefix) bool {
	return slices.ContainsFunc(c.layouts, func(v *layout.Version) bool {
		return slices.Contains(v.Replicas(v.PartitionOf(p)), c.node)
	})
}
