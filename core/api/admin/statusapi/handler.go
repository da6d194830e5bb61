package statusapi

import (
	"context"

	"granary/core/api/admin/bucketapi"
	"granary/core/cluster/membership"
	"granary/core/rt"
	"granary/core/service/diagnosis"
	"granary/core/service/health"
	"granary/core/service/nodeinfo"
	"granary/core/service/quota"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/table"
)

// Handler serves the operations on the status. Its fields must not change once it is in use. It is safe for
// concurrent use.
type Handler struct {
	Env         rt.Env
	Cluster     *membership.Cluster
	Buckets     *bucket.Store
	Keys        *identity.Store
	Tables      *table.Tables
	Usage       *quota.Enforcer
	Health      *health.Monitor
	Diagnosis   *diagnosis.Service
	BucketInfo  *bucketapi.Handler
	ProcessInfo func(context.Context) nodeinfo.Process
	Ready       func() error            // returns the reason why S3 requests are not served, or nil
	Console     nodeinfo.ConsoleOrigins // an empty URL means that no console is served
}
