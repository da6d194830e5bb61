package membership

import (
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/layout/outage"
	"granary/core/lib/link"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// Describe returns a node's name and zone for use in messages.
func (c *Cluster) Describe(id rt.NodeID) string { return c.docs.describe(id) }

// Zone returns a node's zone, even if the node is only in the previous layout.
func (c *Cluster) Zone(id rt.NodeID) layout.ZoneName {
	doc, cache := c.docs.snapshot()
	if cache.zones[id] == "" && doc.Before != nil {
		was, _ := doc.Before.Role(id)
		return was.Zone
	}
	return cache.zones[id]
}

// Reaches reports whether id is this node or is connected to it.
func (c *Cluster) Reaches(id rt.NodeID) bool { return c.isReachable(id) }

// Status is a snapshot of the cluster from one node's point of view, for display to operators.
type Status struct {
	ID      []byte
	Founder rt.NodeID
	Nodes   []NodeStatus // sorted by ID
	// Roles (sorted by node) and Params are the live layout's settings with the staged changes applied.
	Roles  []layout.Role
	Params layout.Params
	Layout *layout.Version // nil before the first layout
	// GossipError is set if this node has recently failed to decode a peer's cluster document.
	GossipError error
	// Before is the version that precedes Layout during a migration, and nil otherwise.
	Before *layout.Version
	// Change is the progress of the running migration, or nil if there is none.
	Change *migration.Progress
	// Copies is a histogram of replica availability: entry i is the number of partitions with i replicas that
	// are reachable from this node and hold all acknowledged data.
	Copies []int
	// Deadlocked is true if the replicas of some partition cannot catch up; see migration.RoutingState.IsDeadlocked.
	Deadlocked bool
	// Needs describes the quorums that requests depend on, and the nodes currently eligible for them.
	Needs   outage.ClusterQuorums
	Missing string // why the node cannot serve requests; empty if it can
	Removed bool   // whether this node was removed from the cluster
	// Undecided describes the unreachable voters that block all consensus decisions, such as new buckets,
	// access keys and layouts. It is empty if a quorum is reachable.
	Undecided string
	// Pending lists the staged role changes that have not been applied. PendingParams reports whether
	// parameter changes are staged too.
	Pending       []layout.RoleChange
	PendingParams bool
	// ClockOffset is how far this node's clock is ahead of the median. Beyond hlc.SkewMax, the node uses the
	// clock of the majority.
	ClockOffset time.Duration
	Date        DateStatus
	Level       FeatureLevel
	Growth      *AutoGrowthStatus // nil unless the layout has a single storage node
	Uplink      rpc.UplinkStatus
	// FailingLinks is set only by a health survey, whose Needs treat those pairs of nodes as disconnected.
	FailingLinks []FailingLink

	formerRoles []layout.Role // of the members whose only replica the live layout has given to others
}

// FailingLink is one node's report that its transfers to another running node keep failing.
type FailingLink struct {
	From, To rt.NodeID
	OnlySync bool   // only anti-entropy is known to fail
	Error    string // the latest error; may be empty if From reports several links
}

// Connects reports whether the link is between a and b, in either direction.
func (l FailingLink) Connects(a, b rt.NodeID) bool {
	return (l.From == a && l.To == b) || (l.From == b && l.To == a)
}

// NodeStatus is the status of one member from this node's point of view.
type NodeStatus struct {
	ID         rt.NodeID
	Member     MemberInfo
	Removed    bool
	Zone       layout.ZoneName
	Capacity   uint64 // including staged changes; 0 for a gateway
	Partitions int    // number of partitions in the newest layout
	Connected  bool
	RTT        time.Duration // 0 if not measured
	// IsLinkLossy is true if the member is behind the uplink, and pings to it often wait for a retransmission.
	IsLinkLossy bool
	// TooOld is true if the member is running, but cannot connect because it does not support the feature level.
	TooOld bool
	// ConnectionError is the reason why the member is not connected, or nil if there is none yet.
	ConnectionError error
	// Path is the route of this node's calls to the member, if it is connected.
	Path rpc.Path
	// NoOpenPort is true if the member is known to be reached over a reversed connection.
	NoOpenPort bool
	// Unconfirmed is true if the member is a rollback witness that has not confirmed this node's store since
	// this node started. It may be the only node that can expose a rollback.
	Unconfirmed bool
	// KeyShared is true if several machines seem to run with the member's key. A health survey adds the observations
	// of other nodes, because those machines keep restarting and so forget their own.
	KeyShared bool
	// Lost is true if an operator has marked the node as lost.
	Lost bool
	// Leaving is true if the member's removal is scheduled.
	Leaving bool
	// Since and Synced are the oldest and newest layout versions for which the node holds all of its data.
	// Both are 0 for a new node, a node that lost its store, and a gateway.
	Since, Synced uint64
	// RegistersTransferred is the newest version to whose voters the node has transferred its Paxos
	// registers. ReadFenced is the newest version for which the node rejects requests anchored in an older
	// version.
	RegistersTransferred, ReadFenced uint64
	// Starts is the number of times the node's store was started. A peer's start is counted once its store
	// has been verified.
	Starts uint64
	// Panics is the number of panics from which the member has recovered since it started. Only a health survey
	// sets it.
	Panics int64
	// AssertionFailures is the corresponding number of failed assertions.
	AssertionFailures int64
	// Disks is the disk state that the member last reported.
	Disks DiskState
	// Bandwidth is the measured throughput from this node to the member in bytes per second, or 0 if unknown.
	Bandwidth uint64
	// Link is the current traffic from this node to the member.
	Link rpc.LinkStatus
	// Program is the build that the member last reported, or nil if unknown.
	Program *BuildInfo
}

// Status returns a snapshot of the cluster from this node's point of view.
func (c *Cluster) Status() Status {
	doc, cache := c.docs.snapshot()
	s := doc.layoutStatus()
	s.ID = doc.ID
	s.Founder = doc.Founder
	s.Layout = doc.Layout
	s.Missing = c.NotReadyReason()
	s.ClockOffset = c.clocks.ClockOffset()
	s.Date = c.clocks.dateStatus()
	s.Removed = doc.isRemoved(c.env.Self())
	s.GossipError = c.filter.rejectedDocumentError()
	s.Growth = doc.growthStatus()
	s.Uplink = c.endpoint.Uplink()
	if doc.Migrating() {
		s.Before = doc.Before
	}

	s.Change = cache.Progress(c.isReachable)
	s.Copies = cache.ReplicaHistogram(c.isReachable)
	s.Undecided = c.describeMissingVoters(cache)
	s.Deadlocked = cache.HasDeadlock()
	s.Needs = cache.QuorumRequirements(c.isReachable,
		func(id rt.NodeID) bool { return c.disks.DiskStateOf(id).AcceptsWrites() })
	capacity, held := map[rt.NodeID]uint64{}, map[rt.NodeID]int{}
	s.Pending, s.PendingParams = doc.effectiveStaged().Pending(doc.Layout)
	for _, r := range s.Roles {
		capacity[r.Node] = r.Capacity
	}

	if doc.Layout != nil {
		for i, load := range doc.Layout.PartitionCounts() {
			held[doc.Layout.Roles[i].Node] = load
		}
	}

	unconfirmed := c.rollback.pendingWitnesses()
	for id, m := range doc.Members.All() {
		n := NodeStatus{
			ID:                   id,
			Member:               m.Info.Value,
			Removed:              m.Removed,
			Zone:                 cache.zones[id],
			Capacity:             capacity[id],
			Partitions:           held[id],
			Lost:                 doc.progressOf(id).Lost,
			Since:                m.Progress.Since,
			Synced:               m.Progress.Synced,
			RegistersTransferred: m.Progress.RegistersTransferred,
			ReadFenced:           m.Progress.ReadFenced,
		}
		_, n.Leaving = doc.approvedVersion(id)
		n.Connected = c.isReachable(id)
		n.TooOld = !n.Removed && !n.Lost && c.endpoint.IsTooOld(id)
		n.Disks = c.disks.DiskStateOf(id)
		n.Starts = c.rollback.bootCount(id)
		n.ConnectionError = c.endpoint.ConnectionError(id)
		n.KeyShared = c.IsKeyShared(id)
		n.Path, _ = c.endpoint.PathTo(id)
		n.NoOpenPort = n.Path.Kind == rpc.Reversed
		estimate := c.endpoint.Estimate(id)
		n.RTT = estimate.RTT.Mean
		n.IsLinkLossy = estimate.Class == link.Remote && estimate.RTT.IsLossy()
		n.Bandwidth = uint64(estimate.SaturatedRate)
		n.Link = c.endpoint.Link(id)
		n.Program, n.Unconfirmed = c.upgrader.buildInfoOf(id), slices.Contains(unconfirmed, id)
		s.Nodes = append(s.Nodes, n)
	}
	return s
}
