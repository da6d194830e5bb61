package plan

import "granary/core/layout"

// Report describes a layout before it is applied. Amounts are in bytes, usable capacity does not count
// replication, and nodes appear by display name. The Text method renders the report for operators.
type Report struct {
	// Refusals lists the reasons why the layout is impossible, and is empty if it is possible. With any
	// refusal other than InsufficientSpace, only Settings, UsableCapacity.Before, Zones and Nodes are set, as
	// far as they can be computed.
	Refusals []Notice `json:"refusals"`
	Warnings []Notice `json:"warnings"`
	// Confirm is true if a warning needs the operator's confirmation before the layout is applied.
	Confirm bool `json:"confirm"`
	// Number is the version number that the layout would get.
	Number uint64 `json:"version"`
	// ID identifies the planned layout, so that applying it can be refused if the staged changes have become others.
	// Only the admin API sets it.
	ID string `json:"id,omitempty"`
	// Survives summarizes the failures that the layout survives once all nodes are up and in sync, in the
	// format of outage.FaultTolerance.Text. SurvivesBefore is the same for the live version, or empty if there is
	// none.
	Survives       string         `json:"survives,omitempty"`
	SurvivesBefore string         `json:"survives_before,omitempty"`
	Settings       Settings       `json:"settings"`
	Usable         UsableCapacity `json:"usable"`
	Limit          CapacityLimit  `json:"limit"`
	// WhatIf lists possible further changes and the usable capacity that each would yield.
	WhatIf    []WhatIf          `json:"what_if"`
	Zones     []ZoneSummary     `json:"zones"` // sorted by name
	Nodes     []NodeSummary     `json:"nodes"` // sorted by zone and name; removed nodes last
	Migration MigrationEstimate `json:"migration"`
	// Frontier shows the trade-off between data movement and usable capacity for other tolerances. It is
	// empty for a first layout, or if it would take too long to compute.
	Frontier []ToleranceTradeoff `json:"frontier"`
	// Dispersion measures how evenly nodes share partitions. DispersionBefore is the same for the live
	// version, if there is one.
	Dispersion       *Dispersion `json:"dispersion,omitempty"`
	DispersionBefore *Dispersion `json:"dispersion_before,omitempty"`
	// Losses gives the usable capacity after the loss of each single zone and node. Nodes are omitted if
	// there are too many.
	Losses []CapacityAfterLoss `json:"losses"`
	// Codes compares three full copies with the erasure codes that the cluster allows. It is empty if the cluster
	// has fewer than three zones and no code.
	Codes []CodeOption `json:"codes"`
	// LP is the optimum of the placement linear program. Nodes holds each node's share and shadow price.
	LP LPSummary `json:"lp"`

	// Next is the planned layout, or nil if none is possible.
	Next *layout.Version `json:"-"`
	// Rounds lists the replicas to copy, grouped into transfer rounds. It is empty if there are none, or too
	// many to list.
	Rounds [][]layout.ReplicaMove `json:"-"`
}

// Notice is a warning about a layout, or a reason for refusing it.
type Notice struct {
	// Code is a stable identifier for use by programs.
	Code NoticeCode `json:"code"`
	// Text describes the problem, with the names and numbers involved.
	Text string `json:"text"`
	// Remedy suggests a fix. It is empty if there is none.
	Remedy string `json:"remedy,omitempty"`
	// Confirm is true if the layout should be applied only with the operator's confirmation.
	Confirm bool `json:"confirm"`
}

// NoticeCode identifies a kind of notice.
type NoticeCode string

// Codes of refusals.
const (
	// TooFewNodes means that there are fewer storage nodes than replicas.
	TooFewNodes NoticeCode = "too_few_nodes"
	// TooFewZones means that fewer zones have storage nodes than each partition requires.
	TooFewZones NoticeCode = "too_few_zones"
	// TooFewRegions means that fewer regions have storage nodes than each partition requires.
	TooFewRegions NoticeCode = "too_few_regions"
	// TooLittleCapacity means that the capacities cannot hold even one byte per partition.
	TooLittleCapacity NoticeCode = "too_little_capacity"
	// InvalidParameter means that a role or parameter is out of range.
	InvalidParameter NoticeCode = "invalid_parameter"
	// InsufficientSpace means that the data currently in a node's partitions would exceed its capacity, or that
	// the migration could not finish because nodes lack the room for metadata.
	InsufficientSpace NoticeCode = "insufficient_space"
)

// Codes of warnings.
const (
	// UsableCapacityReduced means that the usable capacity decreases. It requires confirmation.
	UsableCapacityReduced NoticeCode = "usable_capacity_reduced"
	// FaultToleranceReduced means that the loss of a single zone or node would fail requests that currently
	// survive such a loss. It requires confirmation.
	FaultToleranceReduced NoticeCode = "fault_tolerance_reduced"
	// SpreadReduced means that partitions will span fewer zones or regions. It requires confirmation.
	SpreadReduced NoticeCode = "spread_reduced"
	// ReplicasReduced means that partitions will have fewer replicas. It requires confirmation.
	ReplicasReduced NoticeCode = "replicas_reduced"
	// UnencryptedNode means that all data is currently encrypted at rest, but some no longer will be. It
	// requires confirmation.
	UnencryptedNode NoticeCode = "unencrypted_node"
	// CapacityAboveDisks means that a node's new capacity is far above the size of its disks. It requires
	// confirmation.
	CapacityAboveDisks NoticeCode = "capacity_above_disks"
	// IdleNode means that an added node receives no partitions. It requires confirmation.
	IdleNode NoticeCode = "idle_node"
	// IdleCapacity means that added capacity does not increase the usable capacity.
	IdleCapacity NoticeCode = "idle_capacity"
	// TooSmall means that some nodes are too small to hold a single partition.
	TooSmall NoticeCode = "too_small"
	// FewPartitions means that the partition count is low enough to lose capacity to rounding.
	FewPartitions NoticeCode = "few_partitions"
	// SplitOnly means that partitions were split in place without moving data, and that reoptimizing the
	// table would increase the usable capacity.
	SplitOnly NoticeCode = "split_only"
	// LowMigrationSpace means that a node lacks the space to hold its old and new partitions at the same time. It
	// requires confirmation.
	LowMigrationSpace NoticeCode = "low_migration_space"
	// LowMetadataSpace means that a node lacks the room for the metadata and small objects that it gains. It requires
	// confirmation.
	LowMetadataSpace NoticeCode = "low_metadata_space"
	// MetadataUnmeasured means that a node whose partitions change has not reported its metadata.
	MetadataUnmeasured NoticeCode = "metadata_unmeasured"
	// TargetOffline means that an offline node is assigned new partitions. It requires confirmation.
	TargetOffline NoticeCode = "target_offline"
	// SourcesOffline means that every node holding a partition that must be copied is offline. It requires
	// confirmation.
	SourcesOffline NoticeCode = "sources_offline"
	// UnevenPartitions means that some partitions are much larger than the mean.
	UnevenPartitions NoticeCode = "uneven_partitions"
	// LowDispersion means that nodes share partitions unevenly, so rebuilding a lost node would burden only a few
	// peers.
	LowDispersion NoticeCode = "low_dispersion"
	// NoSpareFragment means that after the loss of a zone, one more fault loses erasure-coded data. It requires
	// confirmation.
	NoSpareFragment NoticeCode = "no_spare_fragment"
	// ZoneLossDestroysData means that a zone holds more fragments of a block than the erasure code can lose. It
	// requires confirmation, and is a refusal if the code is new and all data survives the loss of a zone now.
	ZoneLossDestroysData NoticeCode = "zone_loss_destroys_data"
	// SlowRebuild means that rebuilding a full node from fragments takes more than 30 days.
	SlowRebuild NoticeCode = "slow_rebuild"
	// BelowThreeCopies means that the erasure code gives less usable capacity than three full copies would.
	BelowThreeCopies NoticeCode = "below_three_copies"
	// FragmentsExpand means that the number of data fragments changes, so fragments are replaced by full copies.
	FragmentsExpand NoticeCode = "fragments_expand"
	// NoSpaceForCopies is like FragmentsExpand, but some nodes may lack the space. It requires confirmation.
	NoSpaceForCopies NoticeCode = "no_space_for_copies"
	// BoundMismatch means that the capacity bound disagrees with the linear program. This indicates a bug but
	// does not affect the layout.
	BoundMismatch NoticeCode = "bound_mismatch"
)

// Settings are the effective parameters of the layout.
type Settings struct {
	Replicas         int `json:"replicas"`
	MinZones         int `json:"min_zones"` // with the default resolved
	MinZonesBefore   int `json:"min_zones_before,omitempty"`
	MinRegions       int `json:"min_regions"` // 1 means unconstrained
	MinRegionsBefore int `json:"min_regions_before,omitempty"`
	Partitions       int `json:"partitions"`
	PartitionsBefore int `json:"partitions_before,omitempty"`
	// PartitionsAdvised is the recommended partition count: the smallest power of two with at least 12
	// partitions per storage node, or the largest that the number of zones allows.
	PartitionsAdvised int `json:"partitions_advised"`
	// Tolerance is the usable capacity that may be given up to move less data, in ten-thousandths.
	Tolerance int `json:"tolerance"`
	// Code is the erasure code, such as "2+1", or empty if there is none.
	Code string `json:"code,omitempty"`
}

// UsableCapacity describes the cluster's usable capacity before and after the change.
type UsableCapacity struct {
	Before uint64 `json:"before_bytes"` // 0 for a first layout
	After  uint64 `json:"after_bytes"`
	// CodedBefore and CodedAfter are the capacities if all data is erasure-coded, or 0 without a code. All other
	// figures of a report are for the standard storage class.
	CodedBefore uint64 `json:"coded_before_bytes,omitempty"`
	CodedAfter  uint64 `json:"coded_after_bytes,omitempty"`
	// Optimum is the largest usable capacity of any table with this number of partitions. After is lower if
	// the tolerance sacrifices capacity, or if partitions were split in place and not yet reoptimized.
	Optimum uint64 `json:"optimum_bytes"`
	// Bound is the upper bound that tables approach as the number of partitions grows, rounded down.
	Bound uint64 `json:"bound_bytes"`
	// Rounding is the share of Bound lost by rounding to whole partitions: 1 − Optimum/Bound.
	Rounding float64 `json:"rounding"`
	// Advised is the optimal usable capacity with PartitionsAdvised partitions.
	Advised uint64 `json:"advised_bytes"`
	// Stored is the amount of data currently in the partitions, or 0 if it was not measured.
	Stored uint64 `json:"stored_bytes"`
	// PartitionSize is the largest partition size at which every node can hold its partitions.
	PartitionSize uint64 `json:"partition_size_bytes"`
}

// CapacityLimit identifies the failure domains that limit usable capacity. Each partition spans at least Spread
// domains at Level. The Full domains hold every partition and have capacity to spare; the Limiting domains
// are fully used.
type CapacityLimit struct {
	Level    string   `json:"level"` // "node", "zone", "region"
	Spread   int      `json:"spread"`
	Full     []string `json:"full"`
	Limiting []string `json:"limiting"`
	// Text is a one-sentence summary that includes the best entries of Report.WhatIf.
	Text string `json:"text"`
}

// WhatIf is a possible further change and its exact effect on usable capacity.
type WhatIf struct {
	Text string `json:"text"` // for example "+1 TB on courgette"
	// Nodes lists the nodes that each grow by Added. If it is empty, the change is to MinZones or MinRegions.
	Nodes      []string `json:"nodes,omitempty"`
	Added      uint64   `json:"added_bytes,omitempty"`
	MinZones   int      `json:"min_zones,omitempty"`
	MinRegions int      `json:"min_regions,omitempty"`
	// Usable is the optimal usable capacity after the change, and Gain its difference from UsableCapacity.Optimum.
	Usable uint64 `json:"usable_bytes"`
	Gain   int64  `json:"gain_bytes"`
	// Until is the capacity that can be added to a single node at its current marginal price, and Then is the
	// price beyond that. Until is zero if several nodes grow or if the price never falls.
	Until uint64  `json:"until_bytes,omitempty"`
	Then  float64 `json:"then,omitempty"`
}

// ZoneSummary summarizes the nodes of one zone.
type ZoneSummary struct {
	Name     string `json:"name"`
	Nodes    int    `json:"nodes"` // number of storage nodes
	Capacity uint64 `json:"capacity_bytes"`
	// Used is the share of Capacity in use when the cluster holds UsableCapacity.After.
	Used   float64 `json:"used"`
	Before int     `json:"partitions_before"` // number of partition replicas
	After  int     `json:"partitions_after"`
	Gained int     `json:"gained"` // replicas that its nodes receive, from any zone
	Lost   int     `json:"lost"`
	// Full is true if the zone can hold every partition with capacity to spare.
	Full bool `json:"full"`
	// Limits is true if reducing the zone's capacity would reduce the usable capacity.
	Limits bool `json:"limits"`
}

// NodeSummary describes a node of the new or the previous layout.
type NodeSummary struct {
	ID             string  `json:"id"`
	Name           string  `json:"name"`
	Zone           string  `json:"zone"`
	Capacity       uint64  `json:"capacity_bytes"` // 0 for a gateway or a removed node
	CapacityBefore uint64  `json:"capacity_before_bytes"`
	Used           float64 `json:"used"` // see ZoneSummary.Used
	Before         int     `json:"partitions_before"`
	After          int     `json:"partitions_after"`
	Gained         int     `json:"gained"`
	Lost           int     `json:"lost"`
	// Stored and StoredAfter are the current sizes of the node's partitions before and after the change, or 0
	// if not measured.
	Stored      uint64 `json:"stored_bytes"`
	StoredAfter uint64 `json:"stored_after_bytes"`
	// Price is the increase of the capacity bound per byte added to this node.
	Price float64 `json:"price"`
	// LossPrice is the decrease of the capacity bound per byte removed from this node. It exceeds Price if
	// several nodes or zones limit the capacity together.
	LossPrice float64 `json:"loss_price"`
	// Share and ShadowPrice are the node's results from the linear program; see NodeOptimum. Every value from
	// Price to LossPrice is a valid shadow price, and ShadowPrice is the one that the solver found.
	Share       float64 `json:"lp_share"`
	ShadowPrice float64 `json:"shadow_price"`
	// Limits is true if reducing the node's capacity would reduce the usable capacity.
	Limits bool `json:"limits"`
	// TooSmall is true if the node is too small for one partition.
	TooSmall bool `json:"too_small"`
	Added    bool `json:"added"` // false in a first layout
	Removed  bool `json:"removed"`
	Down     bool `json:"down"`
}

// MigrationEstimate describes the data that the layout change copies.
type MigrationEstimate struct {
	Replicas int `json:"replicas"`
	// Share is the fraction of all replicas that must be copied.
	Share float64 `json:"share"`
	// Bytes is the amount of data to copy if Measured is true, and otherwise the upper bound for a full
	// cluster.
	Bytes    uint64 `json:"bytes"`
	Measured bool   `json:"measured"`
	// Rounds is the number of transfer rounds. In each round a node sends and receives at most TransfersMax
	// replicas, and no partition changes more replicas than its write quorum can spare. Nodes copy in this
	// order but do not wait for each other.
	Rounds       int `json:"waves"`
	TransfersMax int `json:"max_transfers"`
	// Seconds is the minimum duration that the network links allow, or nil if their bandwidth is unknown.
	Seconds *float64 `json:"seconds"`
	// Method is how Seconds was computed: "linear program", or "greedy", which may overestimate. It is empty
	// if Seconds is nil.
	Method string `json:"method,omitempty"`
	// Bottleneck is the node or zone whose link is saturated throughout the migration.
	Bottleneck string `json:"bottleneck,omitempty"`
	// PartitionMax and PartitionMean are the largest and the mean partition size, or 0 if not measured.
	PartitionMax  uint64 `json:"partition_max_bytes"`
	PartitionMean uint64 `json:"partition_mean_bytes"`
}

// ToleranceTradeoff is the data movement and usable capacity that result from one tolerance.
type ToleranceTradeoff struct {
	Tolerance int    `json:"tolerance"` // in ten-thousandths
	Replicas  int    `json:"replicas"`  // number of replicas moved
	Bytes     uint64 `json:"bytes"`     // see MigrationEstimate.Bytes
	Usable    uint64 `json:"usable_bytes"`
	Chosen    bool   `json:"chosen"` // whether the planned layout uses this tolerance
}

// Dispersion measures how evenly nodes share partitions. The more even the sharing, the more nodes contribute
// to rebuilding a lost node.
type Dispersion struct {
	// MaxPair is the largest number of partitions that two nodes share. Excess is the largest ratio of shared
	// to expected partitions over all pairs of nodes.
	MaxPair int     `json:"max_pair"`
	Excess  float64 `json:"excess"`
	// WorstPartner is the largest fraction of a node's partitions that it shares with a single peer.
	WorstPartner float64 `json:"worst_partner"`
	// Partners is the minimum, over all nodes, of the fraction of its possible peers with which a node shares
	// partitions.
	Partners float64 `json:"partners"`
	// Rebuild is the largest fraction of a lost node's data that a single peer must send.
	Rebuild float64 `json:"rebuild"`
}

// CapacityAfterLoss describes the layout that remains possible after a zone or node is lost.
type CapacityAfterLoss struct {
	Zone string `json:"zone"`
	Node string `json:"node,omitempty"` // empty for the whole zone
	// MinZones is the number of zones that each partition would span, with the default resolved.
	MinZones int    `json:"min_zones"`
	Usable   uint64 `json:"usable_bytes"`
	// Refused is the reason why no layout exists for the remaining nodes, or empty if one does.
	Refused string `json:"refused,omitempty"`
}

// LPSummary compares the planned table with the result of SolvePlacement, which does not affect the layout.
type LPSummary struct {
	// Usable is the optimum in bytes. It equals UsableCapacity.Bound up to rounding errors; otherwise the
	// report has the warning BoundMismatch.
	Usable float64 `json:"usable_bytes"`
	// Reached is the fraction of Usable that the planned table holds.
	Reached float64 `json:"reached"`
	// Program is the formulation that was solved, as in PlacementOptimum.
	Program string `json:"program,omitempty"`
	// Error is the reason why the solver failed, in which case no other result of the program is set.
	Error string `json:"error,omitempty"`
}
