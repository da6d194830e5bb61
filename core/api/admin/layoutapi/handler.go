package layoutapi

import (
	"context"

	"granary/core/api/admin/lockapi"
	"granary/core/cluster/membership"
	"granary/core/rt"
	"granary/core/service/diagnosis"
	"granary/core/service/health"
	"granary/core/service/nodeinfo"
)

// Handler serves the operations on the layout. Its fields must not change once it is in use. It is safe for
// concurrent use.
type Handler struct {
	Env         rt.Env
	Cluster     *membership.Cluster
	Health      *health.Monitor
	ProcessInfo func(context.Context) nodeinfo.Process
	Diagnosis   *diagnosis.Service
	Delays      *lockapi.Handler
}
