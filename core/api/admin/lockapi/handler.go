package lockapi

import (
	"time"

	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/rt"
	"granary/core/service/diagnosis"
	"granary/core/store/bucket"
)

// Handler serves the operations on object lock limits and delayed requests. Its fields must not change once it
// is in use. It is safe for concurrent use.
type Handler struct {
	Env       rt.Env
	Cluster   *membership.Cluster
	Buckets   *bucket.Store
	Sessions  *route.Sessions
	Diagnosis *diagnosis.Service
	// ObjectLockDelay is how long a token must wait for a protected operation while any bucket has object
	// lock. Zero means DefaultObjectLockDelay.
	ObjectLockDelay time.Duration
}
