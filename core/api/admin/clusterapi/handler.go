package clusterapi

import (
	"context"

	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/cluster/nat"
	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/service/merge"
	"granary/core/service/nodeinfo"
	"granary/core/service/pause"
	"granary/core/service/restart"
)

// Handler serves the operations on the members of the cluster. Its fields must not change once it is in use. It
// is safe for concurrent use.
type Handler struct {
	Env         rt.Env
	Cluster     *membership.Cluster
	Health      *health.Monitor
	Permits     *restart.Coordinator
	Merger      *merge.Merger
	Pause       *pause.Gate
	ProcessInfo func(context.Context) nodeinfo.Process
	Delays      *lockapi.Handler
	Status      *statusapi.Handler
	// CheckPort asks a member to dial this node back.
	CheckPort func(ctx context.Context, by rt.NodeID) (nat.PortCheck, error)
	// OnJoin, if not nil, is called after the node has created or joined a cluster.
	OnJoin func() error
}
