package plan

import "granary/core/layout"

// Report describes a layout before it is applied. Amounts are in bytes; usable capacity does not count
// replicas. Nodes appear by name. Text renders a report for people.
type Report struct {
	// Refusals say why no such layout is possible; empty if it is. With refusals other than NoRoom, only
	// Settings, Usable.Before, Zones and Nodes are filled, as far as possible.
	Refusals []Notice `json:"refusals"`
	Warnings []Notice `json:"warnings"`
	// Confirm is true if a warning needs the operator's confirmation before the layout is applied.
	Confirm bool `json:"confirm"`
	// Number is the version that this layout would be.
	Number uint64 `json:"version"`
	// Survives is what may fail once all nodes are up and have their data, as outage.Survey has it in words.
	// SurvivesBefore is the same of the live version; empty if there is none.
	Survives       string   `json:"survives,omitempty"`
	SurvivesBefore string   `json:"survives_before,omitempty"`
	Settings       Settings `json:"settings"`
	Usable         Usable   `json:"usable"`
	Limit          Limit    `json:"limit"`
	// WhatIf has further single changes, and how much each would make usable.
	WhatIf    []WhatIf  `json:"what_if"`
	Zones     []Zone    `json:"zones"` // by name
	Nodes     []Node    `json:"nodes"` // by zone, then by name; those that leave are last
	Migration Migration `json:"migration"`
	// Frontier has how much other tolerances would move and leave usable. It is empty for a first layout, or
	// if it would take too long.
	Frontier []FrontierPoint `json:"frontier"`
	// Dispersion says how evenly nodes share partitions. DispersionBefore is that of the live version, if
	// there is one.
	Dispersion       *Dispersion `json:"dispersion,omitempty"`
	DispersionBefore *Dispersion `json:"dispersion_before,omitempty"`
	// Losses has how much would be usable after the loss of each single zone and node. It has only zones if
	// there are too many nodes.
	Losses []Loss `json:"losses"`
	// Check is the bound, computed again by another method.
	Check Check `json:"check"`

	// Next is the layout itself; nil if there is none.
	Next *layout.Version `json:"-"`
	// Rounds has the replicas to copy, in transfer rounds; empty if there are none, or too many to list.
	Rounds [][]layout.Move `json:"-"`
}

// Notice is a reason against a layout.
type Notice struct {
	// Code is stable, for programs.
	Code Code `json:"code"`
	// Text is what is the matter, with names and numbers.
	Text string `json:"text"`
	// Remedy is what to do about it; empty if there is nothing to do.
	Remedy string `json:"remedy,omitempty"`
	// Confirm is true if the layout should not be applied unless the operator says so.
	Confirm bool `json:"confirm"`
}

// Code identifies a kind of notice.
type Code string

// The refusals.
const (
	// TooFewNodes means that there are fewer storing nodes than replicas.
	TooFewNodes Code = "too_few_nodes"
	// TooFewZones means that fewer zones have storing nodes than each partition needs.
	TooFewZones Code = "too_few_zones"
	// TooFewRegions means that fewer regions have storing nodes than each partition needs.
	TooFewRegions Code = "too_few_regions"
	// TooLittleCapacity means that the capacities do not hold one byte per partition.
	TooLittleCapacity Code = "too_little_capacity"
	// InvalidParameter means that a role or a parameter is out of its range.
	InvalidParameter Code = "invalid_parameter"
	// NoRoom means that the present data of a node's partitions would exceed its capacity.
	NoRoom Code = "no_room"
)

// The warnings.
const (
	// UsableFalls means that less is usable than now. To be confirmed.
	UsableFalls Code = "usable_falls"
	// LessSafe means that the loss of a single site or node would stop requests that go on now. To be
	// confirmed.
	LessSafe Code = "less_safe"
	// SpreadFalls means that partitions are in fewer zones, or regions, than now. To be confirmed.
	SpreadFalls Code = "spread_falls"
	// ReplicasFall means that partitions have fewer replicas than now. To be confirmed.
	ReplicasFall Code = "replicas_fall"
	// EncryptionEnds means that all data is encrypted at rest now, and some will not be. To be confirmed.
	EncryptionEnds Code = "encryption_ends"
	// IdleNode means that a node is added and gets no partition. To be confirmed.
	IdleNode Code = "idle_node"
	// IdleCapacity means that added capacity makes nothing usable.
	IdleCapacity Code = "idle_capacity"
	// BelowSize means that nodes are too small for a single partition.
	BelowSize Code = "below_size"
	// FewPartitions means that there are so few partitions that capacity is lost to rounding.
	FewPartitions Code = "few_partitions"
	// OnlyDoubled means that partitions were doubled in place, without moves, and that a finer table would
	// make more usable.
	OnlyDoubled Code = "only_doubled"
	// TightRoom means that a node cannot hold its old and its new partitions at the same time. To be
	// confirmed.
	TightRoom Code = "tight_room"
	// DownGains means that a node which is down gets partitions. To be confirmed.
	DownGains Code = "down_gains"
	// NoSource means that all holders of a replica to copy are down. To be confirmed.
	NoSource Code = "no_source"
	// UnevenPartitions means that some partitions hold far more than the mean.
	UnevenPartitions Code = "uneven_partitions"
	// Clumped means that nodes share partitions unevenly, so that the loss of one loads few others.
	Clumped Code = "clumped"
	// CheckFails means that the bound differs from the result of the linear program. That is a bug; the
	// layout is not affected.
	CheckFails Code = "check_fails"
)

// Settings are the parameters of the layout.
type Settings struct {
	Replicas         int `json:"replicas"`
	MinZones         int `json:"min_zones"` // with zero resolved
	MinZonesBefore   int `json:"min_zones_before,omitempty"`
	MinRegions       int `json:"min_regions"` // 1: no minimum
	MinRegionsBefore int `json:"min_regions_before,omitempty"`
	Partitions       int `json:"partitions"`
	PartitionsBefore int `json:"partitions_before,omitempty"`
	// PartitionsAdvised is the least power of two that is at least 12 per storing node, or the greatest that
	// the zones allow.
	PartitionsAdvised int `json:"partitions_advised"`
	// Tolerance is in ten-thousandths of the usable capacity.
	Tolerance int `json:"tolerance"`
}

// Usable is how much the cluster can hold.
type Usable struct {
	Before uint64 `json:"before_bytes"` // 0: there is no version yet
	After  uint64 `json:"after_bytes"`
	// Optimum is the most that a table with this number of partitions holds. After is less by what the
	// tolerance gives up, or by what partitions that were only doubled do not use yet.
	Optimum uint64 `json:"optimum_bytes"`
	// Bound is the limit for tables of ever more partitions, rounded down.
	Bound uint64 `json:"bound_bytes"`
	// Rounding is the share of Bound that is lost to whole partitions: 1 − Optimum/Bound.
	Rounding float64 `json:"rounding"`
	// Advised is the most that a table of PartitionsAdvised partitions holds.
	Advised uint64 `json:"advised_bytes"`
	// Stored is what the partitions hold now; 0 if it was not measured.
	Stored uint64 `json:"stored_bytes"`
	// PartitionSize is the greatest size of a partition at which every node can hold its partitions.
	PartitionSize uint64 `json:"partition_size_bytes"`
}

// Limit says what limits the bound. Each partition is in at least Spread domains of the level. The Full
// domains hold every partition; the Limiting ones hold all that they can.
type Limit struct {
	Level    string   `json:"level"` // "node", "zone", "region"
	Spread   int      `json:"spread"`
	Full     []string `json:"full"`
	Limiting []string `json:"limiting"`
	// Text is a sentence with the first answers of WhatIf.
	Text string `json:"text"`
}

// WhatIf is one further change, and its exact effect.
type WhatIf struct {
	Text string `json:"text"` // "+1 TB on courgette"
	// Nodes each grow by Added; or it is empty, and MinZones or MinRegions changes.
	Nodes      []string `json:"nodes,omitempty"`
	Added      uint64   `json:"added_bytes,omitempty"`
	MinZones   int      `json:"min_zones,omitempty"`
	MinRegions int      `json:"min_regions,omitempty"`
	// Usable is the most that a table holds then, and Gain how much more that is than Usable.Optimum.
	Usable uint64 `json:"usable_bytes"`
	Gain   int64  `json:"gain_bytes"`
	// Until is how much capacity a single node can gain at its present price, and Then the price after that.
	// Until is zero if several nodes grow, or if the price never falls.
	Until uint64  `json:"until_bytes,omitempty"`
	Then  float64 `json:"then,omitempty"`
}

// Zone is the sum of its nodes.
type Zone struct {
	Name     string `json:"name"`
	Nodes    int    `json:"nodes"` // that store
	Capacity uint64 `json:"capacity_bytes"`
	// Used is the share of Capacity that is in use when the cluster holds Usable.After.
	Used   float64 `json:"used"`
	Before int     `json:"partitions_before"` // replicas of partitions
	After  int     `json:"partitions_after"`
	Gained int     `json:"gained"` // by its nodes, from any zone
	Lost   int     `json:"lost"`
	// Full is true if the zone can hold every partition, with room to spare.
	Full bool `json:"full"`
	// Limits is true if usable capacity would fall with that of the zone.
	Limits bool `json:"limits"`
}

// Node is one node of the new layout, or of the previous one.
type Node struct {
	ID       string  `json:"id"`
	Name     string  `json:"name"`
	Zone     string  `json:"zone"`
	Capacity uint64  `json:"capacity_bytes"` // 0: a gateway, or a node that leaves
	Was      uint64  `json:"capacity_before_bytes"`
	Used     float64 `json:"used"` // as in Zone
	Before   int     `json:"partitions_before"`
	After    int     `json:"partitions_after"`
	Gained   int     `json:"gained"`
	Lost     int     `json:"lost"`
	// Stored and Will are the present bytes of the node's partitions, before and after the change; 0 if not
	// measured.
	Stored uint64 `json:"stored_bytes"`
	Will   uint64 `json:"will_store_bytes"`
	// Price is how many bytes one byte more here adds to the bound.
	Price float64 `json:"price"`
	// Limits is true if usable capacity would fall with that of the node.
	Limits bool `json:"limits"`
	// BelowSize is true if the node is too small for one partition.
	BelowSize bool `json:"below_size"`
	Added     bool `json:"added"` // false in a first layout
	Removed   bool `json:"removed"`
	Down      bool `json:"down"`
}

// Migration is the data to copy.
type Migration struct {
	Replicas int `json:"replicas"`
	// Share is Replicas as a share of all replicas.
	Share float64 `json:"share"`
	// Bytes is the amount to copy: measured, or else the greatest possible, in a full cluster.
	Bytes    uint64 `json:"bytes"`
	Measured bool   `json:"measured"`
	// Rounds is the number of transfer rounds. In each, a node sends and receives at most TransfersMax
	// replicas, and no partition changes more replicas than its writes can do without. Nodes copy in that
	// order, and do not wait for each other.
	Rounds       int `json:"waves"`
	TransfersMax int `json:"transfers_max"`
	// Seconds is the least time that the links allow; nil if their bandwidth is not known.
	Seconds *float64 `json:"seconds"`
	// Method is how Seconds was found: "linear program", or "greedy", which may exceed the least; empty if it
	// was not.
	Method string `json:"method,omitempty"`
	// Bottleneck is the node or zone whose link is busy all the time.
	Bottleneck string `json:"bottleneck,omitempty"`
	// PartitionMax and PartitionMean are the sizes of the measured partitions; 0 if not measured.
	PartitionMax  uint64 `json:"partition_max_bytes"`
	PartitionMean uint64 `json:"partition_mean_bytes"`
}

// FrontierPoint is the effect of another tolerance.
type FrontierPoint struct {
	Tolerance int    `json:"tolerance"` // ten-thousandths
	Replicas  int    `json:"replicas"`  // moved
	Bytes     uint64 `json:"bytes"`     // copied, as in Migration
	Usable    uint64 `json:"usable_bytes"`
	Chosen    bool   `json:"chosen"` // this is the layout's own
}

// Dispersion says how evenly the nodes share partitions. The more evenly, the more nodes help to rebuild a
// lost one.
type Dispersion struct {
	// MaxPair is the most partitions that two nodes share. Excess is the greatest ratio of that number to the
	// expected one, over all pairs.
	MaxPair int     `json:"max_pair"`
	Excess  float64 `json:"excess"`
	// WorstPartner is the greatest share of a node's partitions that are also on one other node.
	WorstPartner float64 `json:"worst_partner"`
	// Partners is the least share of its possible partners that a node has.
	Partners float64 `json:"partners"`
	// Rebuild is the most that one node must send when another is lost, as a share of the lost node's data.
	Rebuild float64 `json:"rebuild"`
}

// Loss is the cluster without a zone or a node.
type Loss struct {
	Zone string `json:"zone"`
	Node string `json:"node,omitempty"` // empty: the whole zone
	// MinZones is the number of zones of each partition then, if as many as possible are wanted.
	MinZones int    `json:"min_zones"`
	Usable   uint64 `json:"usable_bytes"`
	// Refused says why the rest has no layout; empty if it has one.
	Refused string `json:"refused,omitempty"`
}

// Check is the bound as a linear program finds it. It has no effect on the layout.
type Check struct {
	// Program is "classes", with one variable for nodes of equal capacity in a zone, or "cuts", if there are
	// too many classes.
	Program string `json:"program"`
	Rows    int    `json:"rows"`
	Columns int    `json:"columns"`
	// Bound is the result, in bytes, and Difference its relative difference from Usable.Bound.
	Bound      float64 `json:"bound_bytes"`
	Difference float64 `json:"difference"`
	// Alarms is 1 if the bounds disagree, else 0.
	Alarms int    `json:"alarms"`
	Error  string `json:"error,omitempty"`
}
