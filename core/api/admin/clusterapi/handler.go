package clusterapi

import (
	"context"
	"time"

	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/nodeinfo"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/internal/cluster/nat"
	"granary/core/internal/service/merge"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/service/restart"
)

// Handler serves the operations on the members of the cluster. Its fields must not change once it is in use. It
// is safe for concurrent use.
type Handler struct {
	Env     rt.Env
	Cluster Cluster
	// ProcessInfo returns the configuration and disk state of the process that hosts the node.
	ProcessInfo func(context.Context) nodeinfo.Process
	// Permits coordinates rolling restarts. If nil, no stop permits are issued and no node can be restarted.
	Permits *restart.Coordinator
	// Merger merges the replicas of a rolled-back cluster. It may be nil.
	Merger *merge.Merger
	// CheckPort asks a member to dial this node back. If nil, a join reports no port check.
	CheckPort func(ctx context.Context, by rt.NodeID) (nat.PortCheck, error)
	// OnJoin, if not nil, is called after the node has created or joined a cluster.
	OnJoin func() error
	Delays DelayGuard
	Status StatusSource
}

// Cluster holds the methods of *membership.Cluster that this package uses.
type Cluster interface {
	// Status describes the cluster as this node sees it.
	Status() membership.Status
	// Bootstrap creates a new cluster with this node as its first member.
	Bootstrap(context.Context, layout.Params, layout.Role) error
	// JoinWith makes this node a member of the cluster that issued the token.
	JoinWith(context.Context, membership.JoinToken, layout.Role) error
	// NewJoinToken issues a join token for one new node.
	NewJoinToken(context.Context) (membership.JoinToken, error)
	// FinishUpgrade raises the cluster's feature level to the level of this binary, and returns the new
	// level.
	FinishUpgrade(context.Context) (membership.FeatureLevel, error)
	// MarkNodeLost marks a node as permanently lost, along with any data that only this node held.
	MarkNodeLost(context.Context, rt.NodeID) error
	// ConnectAt connects to a member at a new address, and returns the address that the member advertises.
	ConnectAt(ctx context.Context, member rt.NodeID, addr string) (advertised string, err error)
	// RemoveEmptyMember permanently removes a node from the cluster.
	RemoveEmptyMember(context.Context, rt.NodeID) error
	// RemoveNow permanently removes a node that still stores data and may still be running, such as a stolen
	// machine.
	RemoveNow(context.Context, rt.NodeID) (membership.RemovalResult, error)
	// ConfirmDate confirms that the clocks are right if they show the given day, and returns the current time.
	ConfirmDate(ctx context.Context, day time.Time) (time.Time, error)
}

// DelayGuard delays dangerous operations while any bucket has object lock. *lockapi.Handler implements it.
type DelayGuard interface {
	RunProtected(r route.Request, op lockapi.Operation, run func() error) error
}

// StatusSource reports on the node and its cluster. *statusapi.Handler implements it.
type StatusSource interface {
	EvaluateStop(r route.Request, c membership.Status, nodes []rt.NodeID) statusapi.StopCheck
	GetStatus(r route.Request, q statusapi.StatusQuery) (statusapi.Status, error)
	StatusWithMissingBlocks(ctx context.Context) membership.Status
}
