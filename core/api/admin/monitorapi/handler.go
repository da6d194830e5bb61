package monitorapi

import (
	"net/http"

	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/peer"
	"granary/core/api/admin/route"
	"granary/core/api/audit"
	"granary/core/api/tracing"
	"granary/core/cluster/membership"
	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/service/alert"
	"granary/core/store/identity"
)

// Handler serves the operations on monitoring. Its fields must not change once it is in use. It is safe for
// concurrent use.
type Handler struct {
	Env     rt.Env
	Cluster Cluster
	// Ready returns nil if S3 requests are being served, and otherwise the reason.
	Ready func() error
	// Alerts stores the alert destinations and reports on deliveries to them. It may be nil.
	Alerts *alert.Worker
	// Jobs is the registry of the node's background jobs. It may be nil.
	Jobs *job.Registry
	// Peers reaches the admin API of all members.
	Peers *peer.Client
	// Audit receives the entries of raw operations. It may be nil.
	Audit audit.Sink
	// Recent holds the recent requests of all endpoints.
	Recent *audit.RecentRequests
	// Tracer serves the live trace of client requests. It may be nil.
	Tracer *tracing.Tracer
	// Metrics returns the handler of /metrics, with or without the series that name a bucket. If nil, that path
	// returns 404.
	Metrics func(withBuckets bool) http.Handler
	// OpenAPI is the document served at /v1/openapi.json. If empty, that path returns 404.
	OpenAPI string
	Delays  DelayGuard
	Access  AccessKeys
}

// Cluster holds the methods of *membership.Cluster that this package uses.
type Cluster interface {
	// Status describes the cluster as this node sees it.
	Status() membership.Status
}

// DelayGuard delays dangerous operations while any bucket has object lock. *lockapi.Handler implements it.
type DelayGuard interface {
	RunProtected(r route.Request, op lockapi.Operation, run func() error) error
}

// AccessKeys finds and uses access keys. *accessapi.Handler implements it.
type AccessKeys interface {
	ResolveKeyID(text string) (identity.KeyID, error)
}
