package monitorapi

import (
	"net/http"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/peer"
	"granary/core/api/audit"
	"granary/core/api/tracing"
	"granary/core/cluster/membership"
	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/service/alert"
)

// Handler serves the operations on monitoring. Its fields must not change once it is in use. It is safe for
// concurrent use.
type Handler struct {
	Env     rt.Env
	Cluster *membership.Cluster
	Alerts  *alert.Worker
	Jobs    *job.Registry
	Peers   *peer.Client
	Recent  *audit.RecentRequests
	Tracer  *tracing.Tracer
	Delays  *lockapi.Handler
	Access  *accessapi.Handler
	Ready   func() error // returns the reason why S3 requests are not served, or nil
	Audit   audit.Sink   // may be nil
	// Metrics returns the handler of /metrics, with or without the series that name a bucket. If nil, that path
	// returns 404.
	Metrics func(withBuckets bool) http.Handler
	// OpenAPI is the document served at /v1/openapi.json. If empty, that path returns 404.
	OpenAPI string
}
