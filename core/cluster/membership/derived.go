package membership

import (
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
)

// derivedState caches the values computed from a document. It is rebuilt once per change.
type derivedState struct {
	*migration.RoutingState
	encodedDocument
	zones map[rt.NodeID]layout.ZoneName
	// encrypted is true if every storage node of the live layouts encrypts data at rest.
	encrypted bool
	// changes counts the documents that this process has had.
	changes uint64
}

// deriveState computes the replica sets, zones and encryption status that follow from a cluster document. It
// reuses parts of prev, the derived state of the previous document.
func deriveState(d document, form encodedDocument, prev *derivedState) *derivedState {
	v := &derivedState{migration.NewRoutingState(d.Layouts, d.progressOf, prev.RoutingState), form,
		map[rt.NodeID]layout.ZoneName{}, d.allEncrypted(), prev.changes + 1}
	v.encrypted = v.encrypted && !slices.ContainsFunc(v.StandIns(), d.isUnencrypted)
	roles, _ := d.effectiveStaged().DesiredRoles(d.Layout)
	for _, r := range roles {
		v.zones[r.Node] = r.Zone
	}

	if d.Layout == nil {
		return v
	}
	for _, r := range d.Layout.Roles {
		v.zones[r.Node] = r.Zone
	}

	voters := v.Global.Targets()
	for _, id := range d.memberIDs() {
		if !slices.Contains(voters, id) {
			v.Global.Learners = append(v.Global.Learners, id)
		}
	}
	return v
}

// allEncrypted reports whether every storage node of the live layouts encrypts data at rest.
func (d document) allEncrypted() bool {
	if d.Layout == nil {
		return false
	}
	nodes := d.Layout.StorageNodes()
	if d.Migrating() {
		nodes = append(nodes, d.Before.StorageNodes()...)
	}
	return !slices.ContainsFunc(nodes, d.isUnencrypted)
}

// isUnencrypted reports whether a node stores data without encryption at rest.
func (d document) isUnencrypted(id rt.NodeID) bool {
	m, _ := d.Members.Get(id)
	return !m.Info.Value.Encrypted
}

// Encrypted reports whether every storage node of the live layouts encrypts data at rest.
func (c *Cluster) Encrypted() bool {
	_, cache := c.docs.snapshot()
	return cache.encrypted
}

// LayoutNumber returns the number of the newest layout version known to this node, or 0 if there is none.
func (c *Cluster) LayoutNumber() uint64 { return c.docs.current().NewestNumber() }

// Layouts returns the live versions of the layout.
func (c *Cluster) Layouts() migration.Layouts { return c.docs.current().Layouts }

// LayoutHistory returns up to migration.PastMax of the most recent layout versions, oldest first.
func (c *Cluster) LayoutHistory() []migration.PastVersion { return c.docs.current().History() }

// PendingMigration returns this node's outstanding migration work for the live layouts. pending is false if
// there is none.
func (c *Cluster) PendingMigration() (p migration.PendingWork, pending bool) {
	doc, cache := c.docs.snapshot()
	if !doc.isMember(c.env.Self()) {
		return p, false
	}
	isAway := func(id rt.NodeID) bool { return c.peers.unreachableFor(id, stragglerTimeout) }
	return cache.PendingWorkOf(c.env.Self(), c.storeID, isAway)
}

// DroppableRanges returns the newest layout version number, the hash prefix ranges whose data this node may drop, and
// the number of partitions in them.
func (c *Cluster) DroppableRanges() (version uint64, surplus []migration.PrefixRange, partitions int) {
	_, cache := c.docs.snapshot()
	surplus, partitions = cache.DroppableRanges(c.env.Self())
	return cache.NewestNumber(), surplus, partitions
}

// NeedsRangeAgain reports whether this node must stop dropping a range that DroppableRanges has returned for a version,
// because a replica or its store has been lost since. It does not report a newer version, which the store's guard
// enforces. It takes no lock.
func (c *Cluster) NeedsRangeAgain(version uint64, r migration.PrefixRange) bool {
	routing := c.docs.routing.Load()
	return routing.NewestNumber() == version && !routing.CanDropRange(c.env.Self(), r)
}

// View returns the live replica sets of the partition that contains prefix.
//
// Errors: ErrNoLayout, with the reason.
func (c *Cluster) View(prefix layout.Prefix) (migration.View, error) {
	doc, cache := c.docs.snapshot()
	if doc.Layout == nil {
		return migration.View{}, fmt.Errorf("%w: %s", ErrNoLayout, c.NotReadyReason())
	}
	return cache.Partitions[layout.PartitionOf(prefix, len(cache.Partitions))], nil
}

// IsInSyncReplica reports whether, as far as this node knows, a node is a replica of the partition that contains prefix
// and holds all of its acknowledged data.
func (c *Cluster) IsInSyncReplica(id rt.NodeID, prefix layout.Prefix) bool {
	_, cache := c.docs.snapshot()
	return cache.IsInSyncReplica(id, prefix)
}

// FirstInSyncReplica picks the replica responsible for work that only one replica of a partition should do:
// the first one that is reachable from this node and holds all acknowledged data. Nodes with different views
// of reachability may pick different replicas.
func (c *Cluster) FirstInSyncReplica(prefix layout.Prefix) (id rt.NodeID, ok bool) {
	_, cache := c.docs.snapshot()
	return cache.FirstInSyncReplica(prefix, c.isReachable)
}

// TopologyEpoch returns a number that grows whenever the cluster document changes, or a peer connects or disconnects.
// While it stays the same, so do the results of FirstInSyncReplica. It must not be called before Start.
func (c *Cluster) TopologyEpoch() uint64 {
	_, cache := c.docs.snapshot()
	return cache.changes + c.endpoint.ConnectionChanges()
}

// EachView calls f for every partition in order, with its first and last hash prefix and its live replica
// sets. Before the first layout it does not call f. If the live versions have different partition counts, it
// uses the larger count.
func (c *Cluster) EachView(f func(first, last layout.Prefix, v migration.View)) {
	_, cache := c.docs.snapshot()
	for p := range cache.Partitions {
		first, last := layout.Partition(p).Range(len(cache.Partitions))
		f(first, last, cache.Partitions[p])
	}
}

// GlobalView returns the replica sets of the global tables: the voters, which form quorums, and the other
// members, which are learners.
//
// Errors: ErrNoLayout, with the reason.
func (c *Cluster) GlobalView() (migration.View, error) {
	doc, cache := c.docs.snapshot()
	if doc.Layout == nil {
		return migration.View{}, fmt.Errorf("%w: %s", ErrNoLayout, c.NotReadyReason())
	}
	return cache.Global, nil
}

// DataHolders returns the members that may hold data from any layout version: all members that are neither
// removed nor lost.
func (c *Cluster) DataHolders() []rt.NodeID { return c.docs.current().activeMembers() }

// SameZone reports whether node is this node or in its zone.
func (c *Cluster) SameZone(node rt.NodeID) bool {
	_, cache := c.docs.snapshot()
	self := c.env.Self()
	return node == self || cache.sameZone(self, node)
}

// sameZone reports whether two nodes are known to be in the same zone.
func (s *derivedState) sameZone(a, b rt.NodeID) bool {
	zone, ok := s.zones[a]
	return ok && zone == s.zones[b]
}
