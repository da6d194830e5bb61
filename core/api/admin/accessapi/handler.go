package accessapi

import (
	"context"

	"granary/core/api/admin/route"
	"granary/core/api/audit"
	"granary/core/api/s3"
	"granary/core/rt"
	"granary/core/service/nodeinfo"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// Handler serves the operations on access keys, admin tokens and console sessions. Its fields must not change
// once it is in use. It is safe for concurrent use.
type Handler struct {
	Env         rt.Env
	Buckets     *bucket.Store
	Keys        *identity.Store
	Objects     *object.Store
	ProcessInfo func(context.Context) nodeinfo.Process
	Auth        *route.Authenticator
	Sessions    *route.Sessions
	Console     nodeinfo.ConsoleOrigins // an empty URL means that no console is served
	S3          *s3.OperatorHandler     // if nil, the S3 requests of operators fail
	Audit       audit.Sink              // may be nil
}
