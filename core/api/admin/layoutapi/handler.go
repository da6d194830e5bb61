package layoutapi

import (
	"context"

	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/nodeinfo"
	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/service/health"
)

// Handler serves the operations on the layout. Its fields must not change once it is in use. It is safe for
// concurrent use.
type Handler struct {
	Env     rt.Env
	Cluster Cluster
	// ProcessInfo returns the configuration and disk state of the process that hosts the node.
	ProcessInfo func(context.Context) nodeinfo.Process
	// Health surveys the space usage of the nodes. It may be nil.
	Health *health.Monitor
	Delays DelayGuard
}

// Cluster holds the methods of *membership.Cluster that this package uses.
type Cluster interface {
	// Status describes the cluster as this node sees it.
	Status() membership.Status
	// StageRole stages a new or changed role for the next layout.
	StageRole(context.Context, layout.Role) error
	// StageParams changes the parameters of the next layout.
	StageParams(context.Context, func(*layout.Params)) error
	// StageRoleRemoval removes a node's role in the next layout.
	StageRoleRemoval(context.Context, rt.NodeID) error
	// StageRevert stages the roles and parameters of an earlier layout version; 0 means the live version.
	StageRevert(context.Context, uint64) error
	// LayoutHistory returns the most recent layout versions, oldest first.
	LayoutHistory() []migration.PastVersion
	// SyncWithVoters refreshes this node's view of the cluster from a majority of the storage nodes.
	SyncWithVoters(context.Context) error
	// ApplyVersion makes a version the live layout, provided that it derives from the current live and staged
	// layouts.
	ApplyVersion(context.Context, *layout.Version) error
}

// DelayGuard delays dangerous operations while any bucket has object lock. *lockapi.Handler implements it.
type DelayGuard interface {
	RunProtected(r route.Request, op lockapi.Operation, run func() error) error
}
