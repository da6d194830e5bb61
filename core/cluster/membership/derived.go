package membership

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
)

// derived has the values that follow from a document. They are computed once per change.
type derived struct {
	*migration.State
	encoded
	zones map[rt.NodeID]layout.ZoneName
	// encrypted is as Encrypted returns it.
	encrypted bool
}

// derive computes the values that follow from a document. prev has those of the document before it.
func derive(d document, form encoded, prev *derived) *derived {
	v := &derived{migration.NewState(d.Layouts, d.progressOf, prev.State), form,
		map[rt.NodeID]layout.ZoneName{}, d.encrypted()}
	roles, _ := d.staged().Wanted(d.Layout)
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
	for _, id := range d.members() {
		if !slices.Contains(voters, id) {
			v.Global.Learners = append(v.Global.Learners, id)
		}
	}
	return v
}

// encrypted reports whether every node that stores data of a live layout encrypts it.
func (d document) encrypted() bool {
	if d.Layout == nil {
		return false
	}
	nodes := d.Layout.StorageNodes()
	if d.Migrating() {
		nodes = append(nodes, d.Before.StorageNodes()...)
	}
	return !slices.ContainsFunc(nodes, d.plain)
}

// plain reports whether a node stores data without encryption.
func (d document) plain(id rt.NodeID) bool {
	m, _ := d.Members.Get(id)
	return !m.Info.Value.Encrypted
}

// Encrypted reports whether every node that stores data of a live layout encrypts what it stores.
func (c *Cluster) Encrypted() bool {
	_, cache := c.snapshot()
	return cache.encrypted
}

// LayoutNumber returns the number of the newest layout version that this node knows; 0 if there is none.
func (c *Cluster) LayoutNumber() uint64 {
	c.lock.Lock()
	defer c.lock.Unlock()
	return c.doc.Number()
}

// Layouts returns the live versions of the layout.
func (c *Cluster) Layouts() migration.Layouts { return c.document().Layouts }

// History returns the newest versions of the layout, oldest first, at most migration.PastMax.
func (c *Cluster) History() []migration.PastVersion { return c.document().History() }

// PendingMigration returns what this node still has to do for the live layouts, and whether that is anything.
func (c *Cluster) PendingMigration() (p migration.Pending, pending bool) {
	doc, cache := c.snapshot()
	if !doc.present(c.env.Self()) {
		return p, false
	}
	return cache.Pending(c.env.Self(), c.storeID)
}

// Surplus returns the hash prefixes whose data this node may drop, how many partitions they are, and the
// newest version of the layout.
func (c *Cluster) Surplus() (version uint64, surplus []migration.Range, partitions int) {
	_, cache := c.snapshot()
	surplus, partitions = cache.Surplus(c.env.Self())
	return cache.Number(), surplus, partitions
}

// View returns the live replica sets of the partition that a key with this hash prefix belongs to.
//
// Errors: ErrNoLayout with what is missing.
func (c *Cluster) View(prefix layout.Prefix) (migration.View, error) {
	doc, cache := c.snapshot()
	if doc.Layout == nil {
		return migration.View{}, fmt.Errorf("%w: %s", ErrNoLayout, c.Missing())
	}
	return cache.Parts[layout.PartitionOf(prefix, len(cache.Parts))], nil
}

// First returns the node that does what one replica of a partition has to do: the first one that this node
// reaches and that holds all acknowledged data. While nodes see each other differently, there may be two.
func (c *Cluster) First(prefix layout.Prefix) (id rt.NodeID, ok bool) {
	_, cache := c.snapshot()
	return cache.First(prefix, c.reaches)
}

// EachView calls f for every partition, in order, with its first and last hash prefix and its live replica
// sets. It calls f for none before the first layout. If the live versions differ in their number of
// partitions, it goes by the greater one.
func (c *Cluster) EachView(f func(first, last layout.Prefix, v migration.View)) {
	_, cache := c.snapshot()
	for p := range cache.Parts {
		first, last := layout.Partition(p).Range(len(cache.Parts))
		f(first, last, cache.Parts[p])
	}
}

// GlobalView returns the view of the global tables: the voters, whose quorums decide, and the members that
// only learn.
//
// Errors: ErrNoLayout with what is missing.
func (c *Cluster) GlobalView() (migration.View, error) {
	doc, cache := c.snapshot()
	if doc.Layout == nil {
		return migration.View{}, fmt.Errorf("%w: %s", ErrNoLayout, c.Missing())
	}
	return cache.Global, nil
}

// Holders returns the members that may hold data of any layout: all that are neither removed nor lost.
func (c *Cluster) Holders() (ids []rt.NodeID) {
	doc, _ := c.snapshot()
	for id, m := range doc.Members.All() {
		if !m.Removed && !m.Progress.Lost {
			ids = append(ids, id)
		}
	}
	return ids
}

// unknownRTT stands for a round trip to another zone that was not measured yet.
const unknownRTT = 10 * time.Second

// Nearest returns nodes by distance: this node, then those of its zone, then by measured round trip, then by
// id. Nodes without a connection come last: a call to a frozen one hangs, and costs a hedge delay.
func (c *Cluster) Nearest(nodes []rt.NodeID) []rt.NodeID {
	_, cache := c.snapshot()
	self := c.env.Self()
	type ranked struct {
		id   rt.NodeID
		rank time.Duration
	}
	rank := make([]ranked, len(nodes))
	for i, id := range nodes {
		rank[i] = ranked{id, c.distance(cache, self, id)}
	}
	slices.SortFunc(rank, func(a, b ranked) int {
		if a.rank != b.rank {
			return cmp.Compare(a.rank, b.rank)
		}
		return a.id.Compare(b.id)
	})
	out := make([]rt.NodeID, len(nodes))
	for i := range rank {
		out[i] = rank[i].id
	}
	return out
}

func (c *Cluster) distance(cache *derived, self, id rt.NodeID) time.Duration {
	if id == self {
		return -1
	}
	if !c.reaches(id) {
		return 2 * unknownRTT
	}
	if cache.sameZone(self, id) {
		return 0
	}
	if rtt, ok := c.endpoint.RTT(id); ok {
		return rtt.Mean
	}
	return unknownRTT
}

// SameZone reports whether node is this node or in its zone.
func (c *Cluster) SameZone(node rt.NodeID) bool {
	_, cache := c.snapshot()
	self := c.env.Self()
	return node == self || cache.sameZone(self, node)
}

// sameZone reports whether two nodes are known to be in one zone.
func (v *derived) sameZone(a, b rt.NodeID) bool {
	zone, ok := v.zones[a]
	return ok && zone == v.zones[b]
}

// Bounds of HedgeDelay.
const (
	hedgeDelayMin     = 20 * time.Millisecond
	hedgeDelayUnknown = time.Second
)

// HedgeDelay returns how long answers from nodes usually take at most: the largest mean round trip plus four
// deviations.
func (c *Cluster) HedgeDelay(nodes []rt.NodeID) time.Duration {
	longest := hedgeDelayMin
	for _, id := range nodes {
		if id == c.env.Self() {
			continue
		}
		rtt, ok := c.endpoint.RTT(id)
		if !ok {
			return hedgeDelayUnknown
		}
		longest = max(longest, rtt.Mean+4*rtt.Dev)
	}
	return longest
}
