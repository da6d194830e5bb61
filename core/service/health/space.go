package health

import (
	"cmp"
	"math"
	"slices"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/block/local"
	"granary/core/store/block/transfer"
)

// WarnPercent is the percentage of a node's space in use at which operators are warned.
const WarnPercent = 85

// forecastDaysMax is the longest forecast of the time until a disk is full that is reported, in days.
const forecastDaysMax = 3650

// ClusterSpace describes the used and free space of the cluster, its zones and its nodes.
type ClusterSpace struct {
	// Free is how many more bytes clients can store before the first node is full. Usable is the same figure
	// for an empty cluster with this layout. Both assume that new data does not compress.
	Free   int64 `json:"free_bytes"`
	Usable int64 `json:"usable_bytes"`
	// CodedFree and CodedUsable are the same figures for erasure-coded objects. They are absent if the layout has
	// no code.
	CodedFree   int64 `json:"coded_free_bytes,omitempty"`
	CodedUsable int64 `json:"coded_usable_bytes,omitempty"`
	// LimitedBy names the node that will fill up first if new data spreads evenly.
	LimitedBy string `json:"limited_by"`
	// Estimated is set if the usage of some nodes was inferred from other nodes, because they did not respond
	// or are still copying data.
	Estimated bool `json:"estimated,omitempty"`
	// DaysLeft is the forecast number of days until the first node is full, or 0 if no node has a forecast.
	DaysLeft int `json:"days_left,omitempty"`
	// CompressionSaved is the disk space that compression saves on the storage nodes that responded, counting every
	// replica. CompressionPercent is the same as a percentage of the space that their blocks would otherwise use.
	CompressionSaved   int64 `json:"compression_saved_bytes,omitempty"`
	CompressionPercent int   `json:"compression_saved_percent,omitempty"`

	Zones []ZoneSpace `json:"zones"` // ordered by zone
	Nodes []NodeSpace `json:"nodes"` // storage nodes, ordered by zone and then name
}

// SpaceUsage describes the used and free disk space of a node or a zone, in bytes.
type SpaceUsage struct {
	Capacity int64 `json:"capacity_bytes"`
	Used     int64 `json:"used_bytes"` // blocks and metadata
	// Free is the remaining capacity, or the free disk space if that is less. If the metadata disk is filling up
	// first, it is the amount that fits until then, given the present share of metadata.
	Free int64 `json:"free_bytes"`
	// Other is the part of the capacity taken by unrelated files.
	Other int64 `json:"other_bytes,omitempty"`
	// Reserved is the part of the capacity that the file systems and the node keep free. It is neither used nor free.
	Reserved int64 `json:"reserved_bytes,omitempty"`
	// Percent is Used + Other as a percentage of Used + Other + Free. For a node with a MetadataDisk, it is the
	// higher of that disk's percentage and the one that the node would have without it.
	Percent int `json:"percent"`
	// DaysLeft is the number of days until the space is full at last week's growth rate, rounded up. It is 0
	// if the space is already full, is not growing, or has too little history.
	DaysLeft int `json:"days_left,omitempty"`
	// Unknown is set if a node did not report its usage. Only Capacity is then valid.
	Unknown bool `json:"unknown,omitempty"`
	// MetadataDisk is present for a node that keeps some or all of its blocks on other disks than its metadata.
	MetadataDisk *MetadataSpace `json:"metadata_disk,omitempty"`

	// These are set only for nodes, and determine the advice.
	Metadata     int64 `json:"-"` // the part of Used that rows take
	DiskFree     int64 `json:"-"` // free space for blocks, regardless of the capacity
	Unreferenced int64 `json:"-"` // number of blocks that await their removal
	// IsLimitedByMetadata is set if MetadataDisk is nearly full, or will be full before the space for blocks is.
	IsLimitedByMetadata bool `json:"-"`

	growth int64 // bytes per day
}

// ZoneSpace is the combined space usage of a zone's nodes.
type ZoneSpace struct {
	Zone string `json:"zone"`
	SpaceUsage
}

// NodeSpace is the space usage of one node.
type NodeSpace struct {
	ID   string `json:"id"`
	Name string `json:"name"`
	Zone string `json:"zone"`
	SpaceUsage
}

// nodeReport is a node's own account of its space usage and missing blocks.
type nodeReport struct {
	Blocks   int64 `cbor:"1,keyasint"` // bytes
	Metadata int64 `cbor:"2,keyasint"` // bytes
	DiskFree int64 `cbor:"3,keyasint"` // bytes
	Growth   int64 `cbor:"4,keyasint"` // bytes per day
	// Counted is false after startup, until Blocks has been computed.
	Counted bool `cbor:"5,keyasint"`
	// Missing holds the first hash prefix of each partition in which the node is missing blocks, in ascending
	// order.
	Missing []layout.Prefix `cbor:"6,keyasint,omitempty"`
	// Recoverable is the subset of Missing with a missing block that another replica may hold.
	Recoverable []layout.Prefix `cbor:"7,keyasint,omitempty"`
	// HasContentRows is set if the node has no blocks, but small objects or K2V items.
	HasContentRows bool `cbor:"70,keyasint,omitempty"`
	// DiskTotal is the total size of the disks in bytes.
	DiskTotal int64 `cbor:"8,keyasint,omitempty"`
	// DiskReserved is local.DiskUsage.Reserved.
	DiskReserved int64 `cbor:"71,keyasint,omitempty"`
	// MetadataDisk is zero if it could not be measured.
	MetadataDisk MetadataDisk `cbor:"9,keyasint,omitzero"`
	// Paths lists the members to which the node has no direct connection.
	Paths []peerPath `cbor:"20,keyasint,omitempty"`
	// PeerFailures lists the members to which the node's transfers or anti-entropy keep failing.
	PeerFailures []peerFailure `cbor:"60,keyasint,omitempty"`
	// SharedKeys lists the members whose key seems to be used by several machines.
	SharedKeys []rt.NodeID `cbor:"61,keyasint,omitempty"`
	// Forwarding is the backlog of block copies that the node has undertaken to forward.
	Forwarding transfer.ForwardBacklog `cbor:"12,keyasint,omitzero"`
	// InTransit lists the partitions, other than those in Recoverable, with a block that is on its way to the
	// node.
	InTransit []layout.Prefix `cbor:"13,keyasint,omitempty"`
	// Trimming is the backlog of copies that the node will replace with fragments.
	Trimming local.TrimBacklog `cbor:"14,keyasint,omitzero"`
	// Corrupt counts the corrupt blocks on the node's disks since their last clean scrub.
	Corrupt int64 `cbor:"21,keyasint,omitempty"`
	// FailedDisks names the disks that the node cannot fully use.
	FailedDisks []FailedDisk `cbor:"40,keyasint,omitempty"`
	// Panics is the number of panics from which the node has recovered since it started.
	Panics int64 `cbor:"23,keyasint,omitempty"`
	// Saved is the number of bytes by which compression reduces Blocks.
	Saved int64 `cbor:"24,keyasint,omitempty"`
	// AssertionFailures is the number of assertions that have failed on the node since it started.
	AssertionFailures int64 `cbor:"25,keyasint,omitempty"`
	// Unreferenced is the number of blocks that await their removal, because they were deleted or have moved away.
	Unreferenced int64 `cbor:"30,keyasint,omitempty"`
	// Unused lists the partitions, other than those in Missing, that lack a block which no object needed at its
	// latest survey.
	Unused []layout.Prefix `cbor:"31,keyasint,omitempty"`
	// Unconfirmed is set if the node cannot tell which blocks it has; see local.Store.PresenceTrust. Missing and
	// Recoverable then list all partitions.
	Unconfirmed bool `cbor:"32,keyasint,omitempty"`
	// CatchingUp lists the nodes that this one knows to have missed rows during an outage.
	CatchingUp []rt.NodeID `cbor:"33,keyasint,omitempty"`
	// Rechecking is repair.Service.IsRechecking. It qualifies Faults, in which older versions accept no new field.
	Rechecking bool `cbor:"34,keyasint,omitempty"`
	// Faults is the node's evidence of unreadable data.
	Faults DataFaults `cbor:"36,keyasint,omitzero"`
	// FetchRate is the rate at which the node fetches blocks during a migration, in bytes per second.
	FetchRate int64 `cbor:"37,keyasint,omitempty"`

	failed bool // the node is connected but sent no report, so any block may be missing
}

// spaceUsage returns the node's space usage, given its capacity in the layout.
func (r nodeReport) spaceUsage(capacity int64) SpaceUsage {
	used := r.Blocks + r.Metadata
	free := max(0, min(capacity-used, r.DiskFree))
	unavailable := max(0, min(capacity, r.DiskTotal)-used-free)
	other := min(unavailable, max(0, r.DiskTotal-r.DiskReserved-r.DiskFree-used))
	usage := SpaceUsage{
		Capacity:     capacity,
		Used:         used,
		Free:         free,
		Other:        other,
		Reserved:     unavailable - other,
		Unknown:      !r.Counted,
		Metadata:     r.Metadata,
		DiskFree:     r.DiskFree,
		Unreferenced: r.Unreferenced,
		growth:       r.Growth,
	}
	return usage.withPercentAndForecast().withMetadataDisk(r.MetadataDisk)
}

func (u SpaceUsage) plus(o SpaceUsage) SpaceUsage {
	return SpaceUsage{
		Capacity: u.Capacity + o.Capacity,
		Used:     u.Used + o.Used,
		Free:     u.Free + o.Free,
		Other:    u.Other + o.Other,
		Reserved: u.Reserved + o.Reserved,
		growth:   u.growth + o.growth,
		Unknown:  u.Unknown || o.Unknown,
	}.withPercentAndForecast()
}

// withPercentAndForecast returns u with Percent and DaysLeft computed from the other fields.
func (u SpaceUsage) withPercentAndForecast() SpaceUsage {
	if u.Unknown {
		return SpaceUsage{Capacity: u.Capacity, Unknown: true}
	}
	u.Percent = int(mulDiv(u.Used+u.Other, 100, max(1, u.Used+u.Other+u.Free)))
	return u.withForecast()
}

// withForecast returns u with DaysLeft computed from Free and the growth.
func (u SpaceUsage) withForecast() SpaceUsage {
	if u.growth > 0 && u.Free/u.growth < forecastDaysMax {
		u.DaysLeft = int((u.Free + u.growth - 1) / u.growth)
	}
	return u
}

// mulDiv returns n × by / per, saturating instead of overflowing.
func mulDiv(n, by, per int64) int64 {
	return int64(min(float64(n)*float64(by)/float64(per), 1<<62))
}

// ClusterSurvey is a snapshot of the cluster status together with each responding node's report of its used
// space and missing blocks. The cluster always has a layout.
type ClusterSurvey struct {
	cluster membership.Status
	reports map[rt.NodeID]nodeReport
	routing *migration.RoutingState
	// lacksRows holds the nodes that have no room for the rows of other replicas. They may not even know which blocks
	// they are missing.
	lacksRows map[rt.NodeID]bool
}

// Space returns the used and free space of the cluster.
func (s ClusterSurvey) Space() *ClusterSpace {
	v := s.cluster.Layout
	out := &ClusterSpace{Free: math.MaxInt64, Usable: int64(min(v.UsableCapacity(), math.MaxInt64))}
	perPartition, uncompressed := s.EstimatePartitionBytes(), int64(0)
	for _, n := range s.cluster.Nodes {
		role, _ := v.Role(n.ID)
		if !role.IsStorageNode() || n.Lost || n.Removed {
			continue
		}

		node := NodeSpace{n.ID.String(), cmp.Or(n.Member.Name, n.ID.Short()), string(role.Zone),
			s.reports[n.ID].spaceUsage(int64(role.Capacity))}
		out.Nodes = append(out.Nodes, node)
		if r := s.reports[n.ID]; r.Counted {
			out.CompressionSaved += r.Saved
			uncompressed += r.Blocks + r.Saved
		}
		if node.DaysLeft > 0 {
			out.DaysLeft = min(cmp.Or(out.DaysLeft, node.DaysLeft), node.DaysLeft)
		}
		if n.Partitions == 0 {
			continue
		}

		// Data spreads evenly over the partitions, so the cluster is full as soon as the node with the least
		// free space per partition is.
		free, estimated := s.freeAfterMigration(n, node.SpaceUsage, perPartition)
		out.Estimated = out.Estimated || estimated
		if clusterFree := mulDiv(free, int64(v.Params.Partitions), int64(n.Partitions)); clusterFree < out.Free {
			out.Free, out.LimitedBy = clusterFree, node.Name
		}
	}

	out.Free = min(out.Free, out.Usable)
	out.CompressionPercent = int(mulDiv(out.CompressionSaved, 100, max(1, uncompressed)))
	if v.Params.HasCode() {
		k := int64(v.Params.Data)
		out.CodedFree, out.CodedUsable = mulDiv(out.Free, k, 1), mulDiv(out.Usable, k, 1)
	}

	slices.SortStableFunc(out.Nodes, func(a, b NodeSpace) int {
		return cmp.Or(cmp.Compare(a.Zone, b.Zone), cmp.Compare(a.Name, b.Name))
	})
	for i, n := range out.Nodes {
		if i == 0 || n.Zone != out.Nodes[i-1].Zone {
			out.Zones = append(out.Zones, ZoneSpace{Zone: n.Zone})
		}
		zone := &out.Zones[len(out.Zones)-1]
		zone.SpaceUsage = zone.plus(n.SpaceUsage)
	}
	return out
}

// freeAfterMigration returns the free space that a node will have once it holds exactly the data of its
// partitions.
func (s ClusterSurvey) freeAfterMigration(n membership.NodeStatus, now SpaceUsage, perPartition int64) (free int64,
	estimated bool) {
	r, share := s.reports[n.ID], perPartition*int64(n.Partitions)
	switch {
	case now.Unknown && r.DiskTotal > 0: // a large node counts its blocks for minutes after a start
		return max(0, min(now.Capacity-share, r.DiskFree)), true
	case now.Unknown:
		return max(0, now.Capacity-share), true
	case !s.isFullySynced(n):
		free = max(0, min(now.Capacity, now.Used+r.DiskFree)-r.Metadata-share)
		if now.IsLimitedByMetadata {
			free = min(free, now.Free)
		}
		return free, true
	}
	return now.Free, false
}

// isFullySynced reports whether a node has reported its usage and holds all data of its partitions, with no
// layout change in progress.
func (s ClusterSurvey) isFullySynced(n membership.NodeStatus) bool {
	r := s.reports[n.ID]
	return r.Counted && len(r.Missing) == 0 && s.cluster.Change == nil && n.Synced >= s.cluster.Layout.Number
}

// EstimatePartitionBytes estimates the total size of the blocks in one partition. Hashing spreads blocks
// evenly, so every node yields an estimate. A fully synced node may overestimate because it still holds
// blocks that moved away, and any other node may underestimate.
func (s ClusterSurvey) EstimatePartitionBytes() (size int64) {
	var settled []int64
	partitions := s.cluster.Layout.Params.Partitions
	for _, n := range s.cluster.Nodes {
		held := n.Partitions
		if was := s.cluster.Before; was != nil {
			held = max(held, len(was.Partitions(n.ID))*partitions/was.Params.Partitions)
		}
		if held == 0 {
			continue
		}
		estimate := s.reports[n.ID].Blocks / int64(held)
		size = max(size, estimate)
		if s.isFullySynced(n) {
			settled = append(settled, estimate)
		}
	}

	if len(settled) > 0 {
		return slices.Min(settled)
	}
	return size
}
