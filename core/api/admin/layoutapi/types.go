package layoutapi

import (
	"time"

	"granary/core/layout/plan"
)

// Params are the parameters of a layout.
type Params struct {
	Replicas int `json:"replicas"`
	MinZones int `json:"min_zones"` // 0 means as many zones as exist
	// MinRegions is the minimum number of regions, where a region is the part of a zone name before the
	// slash. 0 means no constraint.
	MinRegions int `json:"min_regions,omitempty"`
	Partitions int `json:"partitions"`
	// Tolerance is the fraction of capacity that may stay unused in order to move less data, in
	// ten-thousandths.
	Tolerance int `json:"tolerance"`
	// Code is the erasure code, such as "2+1": the numbers of data and parity fragments, which add up to Replicas.
	// It is absent if there is none.
	Code string `json:"code,omitempty"`
	// WantedReplicas is the number of replicas to which the cluster returns once it has enough nodes. It is absent
	// unless the removal of a node has lowered Replicas.
	WantedReplicas int `json:"wanted_replicas,omitempty"`
}

// Layout is the live layout, with the staged changes.
type Layout struct {
	Version uint64       `json:"version"` // 0 before the first layout
	Params               // live parameters, or the requested ones before the first layout
	Usable  uint64       `json:"usable_bytes"`
	Roles   []Role       `json:"roles"`  // roles in the live version
	Staged  []RoleChange `json:"staged"` // role changes staged for the next version
	// UsableCoded is the usable capacity if all data is erasure-coded. It is absent without a code.
	UsableCoded uint64 `json:"usable_coded_bytes,omitempty"`
	// StagedParams are the parameters of the next version, if they differ.
	StagedParams *Params `json:"staged_params,omitempty"`
	Missing      string  `json:"not_ready_reason,omitempty"`
	// Warnings lists the staged capacities that are far above the size of the node's disks.
	Warnings []plan.Notice `json:"warnings,omitempty"`
}

// Role is the role of a node in a layout.
type Role struct {
	Node       string   `json:"node"`
	Name       string   `json:"name,omitempty"`
	Zone       string   `json:"zone"`
	Capacity   uint64   `json:"capacity_bytes"`
	Tags       []string `json:"tags,omitempty"`
	Partitions int      `json:"partitions"`
}

// RoleChange is a change to one node's role between two layout versions.
type RoleChange struct {
	Node string `json:"node"`
	Name string `json:"name,omitempty"`
	From *Role  `json:"from,omitempty"` // absent if the node had no role
	To   *Role  `json:"to,omitempty"`   // absent if the role is removed
}

// AssignRoleRequest is a request to stage a role for a node.
type AssignRoleRequest struct {
	// Node is a node ID, a unique ID prefix of at least 4 characters, or a node name.
	Node string   `json:"node"`
	Zone string   `json:"zone,omitempty"` // if empty, the node keeps its zone
	Tags []string `json:"tags,omitempty"`
	// Capacity is in bytes. It must be 0 for a gateway; otherwise 0 keeps the node's current capacity.
	Capacity uint64 `json:"capacity_bytes,omitempty"`
	Gateway  bool   `json:"gateway,omitempty"`
}

// StageParamsRequest is a request to stage layout parameters. Absent parameters stay unchanged.
type StageParamsRequest struct {
	Replicas   *int `json:"replicas,omitempty"`
	MinZones   *int `json:"min_zones,omitempty"`
	MinRegions *int `json:"min_regions,omitempty"`
	Partitions *int `json:"partitions,omitempty"`
	Tolerance  *int `json:"tolerance,omitempty"` // ten-thousandths
	// Code is an erasure code such as "2+1", which also sets the number of replicas, or "none" to remove the code.
	Code *string `json:"code,omitempty"`
}

// RetireRequest is a request to stage the removal of a node's role.
type RetireRequest struct {
	// Node identifies the node as in AssignRoleRequest.
	Node string `json:"node"`
	// Fit also stages the other changes of the node's removal plan, such as fewer replicas. It can be repeated.
	Fit bool `json:"fit,omitempty"`
}

// RevertRequest is a request to stage the roles and parameters of an earlier layout version.
type RevertRequest struct {
	// To is the version number. 0 means the live version, which discards all staged changes.
	To uint64 `json:"to,omitempty"`
}

// BodyIsOptional implements [route.OptionalBody].
func (RevertRequest) BodyIsOptional() {}

// LayoutHistoryEntry describes one version in the layout history.
type LayoutHistoryEntry struct {
	Version uint64    `json:"version"`
	Hash    string    `json:"hash"`
	Created time.Time `json:"created"`
	Live    bool      `json:"live"`
	Params
	Changes []RoleChange `json:"changes"` // role changes since the previous version
	Usable  uint64       `json:"usable_bytes"`
	Moves   int          `json:"moves"` // moved replicas; all replicas in the first version
}

// ApplyRequest is a request to apply the staged changes as a new layout version.
type ApplyRequest struct {
	// Version is the expected number of the new version. 0 accepts any.
	Version uint64 `json:"version,omitempty"`
	// Plan is the ID of the plan that was reviewed. If the staged changes now lead to another layout, the request fails
	// with the code layout_changed. If it is empty, any plan is applied.
	Plan string `json:"plan,omitempty"`
	Confirmation
}

// BodyIsOptional implements [route.OptionalBody].
func (ApplyRequest) BodyIsOptional() {}

// ScheduleRemovalRequest is a request to remove a node once the others have its data.
type ScheduleRemovalRequest struct {
	// Version approves the staged changes, and is the number of their plan. With 0, they remain staged, and the node
	// must already be without a role.
	Version uint64 `json:"version,omitempty"`
	// Plan is the ID of the plan that was reviewed. If the staged changes now lead to another layout, the request fails
	// with the code layout_changed. If it is empty, any plan is applied.
	Plan string `json:"plan,omitempty"`
	Confirmation
}

// Confirmation acknowledges the planner's warnings about a layout.
type Confirmation struct {
	Confirm []string `json:"confirm,omitempty"` // codes of the confirmed warnings
	Yes     bool     `json:"yes,omitempty"`     // confirms all warnings
}

// Plan is the planner's report on the next layout version.
type Plan struct {
	plan.Report
	// Unchanged is set if no changes are staged.
	Unchanged bool `json:"unchanged,omitempty"`
}

// RebalanceRequest is a request to redistribute partitions more evenly.
type RebalanceRequest struct {
	// Budget limits the bytes to move, counting every partition as filled to capacity.
	Budget uint64 `json:"budget_bytes"`
	// DryRun returns the report without applying the layout.
	DryRun bool `json:"dry_run,omitempty"`
	ApplyRequest
}

// RebalanceResult is the response to a RebalanceRequest.
type RebalanceResult struct {
	ApplyResult              // Unchanged means that no move would improve the layout
	Report      *plan.Report `json:"report"`
}

// CapacityPlanRequest asks for the cheapest additional capacity that reaches a target usable size.
type CapacityPlanRequest struct {
	Target uint64 `json:"target_bytes"`
	// Prices holds the price per terabyte of capacity in each zone. No capacity is bought in zones without a
	// price.
	Prices map[string]float64 `json:"prices"`
	// NodeMax limits the capacity of an enlarged node. 0 means no limit.
	NodeMax uint64 `json:"max_node_bytes,omitempty"`
	// NewNodes limits the number of nodes to add in each zone. It may name new zones.
	NewNodes map[string]int `json:"new_nodes,omitempty"`
	// Unit is the smallest capacity that can be bought. 0 means one gigabyte.
	Unit uint64 `json:"unit_bytes,omitempty"`
	// Staged starts from the staged layout instead of the live one.
	Staged bool `json:"staged,omitempty"`
}

// LayoutExplanation explains the live layout, or the staged one if no layout has been applied yet.
type LayoutExplanation struct {
	Text string `json:"text"`
	plan.Report
}

// SimulateRequest asks for the layout that would result from hypothetical changes.
type SimulateRequest struct {
	// Staged starts from the staged layout instead of the live one.
	Staged bool               `json:"staged,omitempty"`
	Remove []string           `json:"remove,omitempty"` // nodes, identified as in AssignRoleRequest
	Add    []HypotheticalNode `json:"add,omitempty"`
	Resize []ResizedNode      `json:"resize,omitempty"`
	StageParamsRequest
	// Bandwidth is the bandwidth of each node in bytes per second, or 0 if unknown.
	Bandwidth uint64 `json:"bandwidth,omitempty"`
}

// HypotheticalNode is a node to add in a layout simulation.
type HypotheticalNode struct {
	Name     string `json:"name"`
	Zone     string `json:"zone"`
	Capacity uint64 `json:"capacity_bytes"` // 0 for a gateway
}

// ResizedNode gives a node a different capacity in a layout simulation.
type ResizedNode struct {
	Node     string `json:"node"` // identified as in AssignRoleRequest
	Capacity uint64 `json:"capacity_bytes"`
}

// LayoutSimulation is the result of a layout simulation. It can be the starting point of another simulation.
type LayoutSimulation struct {
	Usable        uint64 `json:"usable"`         // capacity after replication, in bytes
	Bound         uint64 `json:"bound"`          // upper bound on Usable for any assignment, rounded down
	PartitionSize uint64 `json:"partition_size"` // bytes
	// Limiting names the nodes or zones that limit Usable.
	Limiting []string `json:"limiting"`
	// Prices maps each node name to its shadow price: the increase in Bound per additional byte on that node.
	Prices map[string]float64 `json:"prices"`
	// Moves counts the replicas that move to another node. It is 0 if there is no previous layout.
	Moves   int    `json:"moves"`
	Version uint64 `json:"version"`
	// Split is the number of times that the partition count was doubled since the partitions were assigned to
	// nodes.
	Split uint8 `json:"split,omitempty"`
	Params
	Nodes []SimulatedNode `json:"nodes"`
	// Table lists the node names of each partition's replicas.
	Table  [][]string   `json:"table"`
	Report *plan.Report `json:"report,omitempty"`
}

// SimulatedNode describes a node in a LayoutSimulation.
type SimulatedNode struct {
	Name       string `json:"name"`
	Zone       string `json:"zone"`
	Capacity   uint64 `json:"capacity"` // bytes
	Partitions int    `json:"partitions"`
}

// ApplyResult is the response to an ApplyRequest.
type ApplyResult struct {
	Version uint64 `json:"version"`
	// Unchanged is set if no changes were staged, so that Version was already live.
	Unchanged bool `json:"unchanged,omitempty"`
}
