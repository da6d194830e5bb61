package backupapi

import (
	"context"

	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/monitorapi"
	"granary/core/cluster/membership"
	"granary/core/rt"
	"granary/core/service/alert"
	"granary/core/service/backuplog"
	"granary/core/service/nodeinfo"
	"granary/core/store/bucket"
)

// Handler serves the operations on configuration backups. Its fields must not change once it is in use. It is
// safe for concurrent use.
type Handler struct {
	Env     rt.Env
	Cluster *membership.Cluster
	Buckets *bucket.Store
	Log     *backuplog.Log
	Alerts  *alert.Worker
	Layouts *layoutapi.Handler
	Monitor *monitorapi.Handler

	ProcessInfo func(context.Context) nodeinfo.Process
	ConfigFile  string // text of the node's configuration
}
