package membership

import (
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/layout/outage"
	"granary/core/rt"
)

// Describe returns the name and zone of a node, for people.
func (c *Cluster) Describe(id rt.NodeID) string {
	doc, cache := c.snapshot()
	name := id.Short()
	if m, ok := doc.Members.Get(id); ok && m.Info.Value.Name != "" {
		name = m.Info.Value.Name
	}
	if zone := cache.zones[id]; zone != "" {
		return fmt.Sprintf("%s (zone %s)", name, zone)
	}
	return name
}

// Zone returns the zone of a node, also of one that the newest layout has dropped.
func (c *Cluster) Zone(id rt.NodeID) layout.ZoneName {
	doc, cache := c.snapshot()
	if cache.zones[id] == "" && doc.Before != nil {
		was, _ := doc.Before.Role(id)
		return was.Zone
	}
	return cache.zones[id]
}

// Reaches reports whether a node is this one, or connected with it.
func (c *Cluster) Reaches(id rt.NodeID) bool { return c.reaches(id) }

// starts returns NodeStatus.Starts.
func (c *Cluster) starts(id rt.NodeID) uint64 {
	if id == c.env.Self() && c.incarnations.is != nil {
		return c.incarnations.is().Boot
	}
	if heard := c.lastHeardOf(id); heard != nil {
		return heard.Boot
	}
	return 0
}

// Status describes the cluster, for people.
type Status struct {
	ID      []byte
	Founder rt.NodeID
	Nodes   []NodeStatus // ordered by id
	// Roles, ordered by node, and Params are those of the live layout with the staged changes.
	Roles  []layout.Role
	Params layout.Params
	Layout *layout.Version // nil before the first
	// Before is the version before Layout while a migration is going on; else nil.
	Before *layout.Version
	// Change is the progress of that migration; nil if there is none.
	Change *migration.Progress
	// Copies counts partitions by their reachable replicas that hold all acknowledged data, as this node sees
	// it. Entry i is the number of partitions with i such replicas.
	Copies []int
	// Needs has the quorums that requests need, and which nodes can be part of them, as this node sees it.
	Needs   outage.Cluster
	Missing string // why the node serves nothing, in words; empty if it serves
	Removed bool   // whether this node was removed from the cluster
	// Undecided says, in words, which unreachable voters block every decision: new buckets, keys and layouts.
	// It is empty if a quorum is reachable.
	Undecided string
	// Pending are the staged changes of roles that no layout has yet. PendingParams says whether parameters
	// changed too.
	Pending       []layout.Change
	PendingParams bool
	// ClockOffset is how far this node's clock is ahead of the median. Beyond hlc.SkewMax its writes are
	// refused.
	ClockOffset time.Duration
	Level       FeatureLevel
	Growth      *Growth // nil unless the layout has one storage node
}

// NodeStatus is one member, as this node sees it.
type NodeStatus struct {
	ID         rt.NodeID
	Member     Member
	Removed    bool
	Zone       layout.ZoneName
	Capacity   uint64 // staged; 0 for a gateway
	Partitions int    // how many the newest layout gives it
	Connected  bool
	RTT        time.Duration // 0 if not measured
	// Unconfirmed says that the node is a witness that has not compared this node's store with its own record
	// since this node started. It may be the only one that can expose a rollback.
	Unconfirmed bool
	// Lost says that an operator marked the node as lost.
	Lost bool
	// Since and Synced are the first and the newest version of which the node holds all of its data. They are
	// 0 for a new node, a node that lost its store, and a gateway.
	Since, Synced uint64
	// RegistersTransferred is the newest version to whose voters the node has transferred its registers.
	// ReadFenced is the newest version for which it refuses requests that are anchored in an older one.
	RegistersTransferred, ReadFenced uint64
	// Starts counts the starts of its store. A start of a peer counts once the peer answers for its data.
	Starts uint64
	// Disks is what the member last reported of its disks.
	Disks DiskState
	// Bandwidth is the measured throughput from this node to the member, in bytes per second; 0 if unknown.
	Bandwidth uint64
	// Program is what it ran when this node heard of it last; nil if that is unknown.
	Program *Program
}

// Status describes the cluster as this node sees it.
func (c *Cluster) Status() Status {
	doc, cache := c.snapshot()
	s := Status{ID: doc.ID, Founder: doc.Founder, Layout: doc.Layout, Missing: c.Missing(),
		ClockOffset: c.ClockOffset(), Removed: doc.removed(c.env.Self())}
	s.Level, s.Growth = doc.Level, doc.growth()
	if doc.Migrating() {
		s.Before = doc.Before
	}
	s.Change, s.Copies, s.Undecided = cache.Progress(), cache.Copies(c.reaches), c.undecided(cache)
	s.Needs = cache.Needs(c.reaches, func(id rt.NodeID) bool { return !c.Disks(id).Full() })
	capacity, held := map[rt.NodeID]uint64{}, map[rt.NodeID]int{}
	staged := doc.staged()
	roles, params := staged.Wanted(doc.Layout)
	s.Roles, s.Params = roles, params
	s.Pending, s.PendingParams = staged.Pending(doc.Layout)
	for _, r := range roles {
		capacity[r.Node] = r.Capacity
	}
	if doc.Layout != nil {
		for i, load := range doc.Layout.Loads() {
			held[doc.Layout.Roles[i].Node] = load
		}
	}
	unconfirmed := c.pendingWitnesses()
	for id, m := range doc.Members.All() {
		n := NodeStatus{ID: id, Member: m.Info.Value, Removed: m.Removed, Zone: cache.zones[id],
			Capacity:   capacity[id],
			Partitions: held[id], Lost: doc.progressOf(id).Lost, Since: m.Progress.Since,
			Synced:               m.Progress.Synced,
			RegistersTransferred: m.Progress.RegistersTransferred, ReadFenced: m.Progress.ReadFenced}
		n.Connected, n.Disks, n.Starts = c.reaches(id), c.Disks(id), c.starts(id)
		if rtt, ok := c.endpoint.RTT(id); ok {
			n.RTT = rtt.Mean
		}
		n.Bandwidth = uint64(c.endpoint.Bandwidth(id))
		n.Program, n.Unconfirmed = c.programOf(id), slices.Contains(unconfirmed, id)
		s.Nodes = append(s.Nodes, n)
	}
	return s
}
