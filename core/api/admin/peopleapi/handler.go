package peopleapi

import (
	"context"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/route"
	"granary/core/lib/oidc"
	"granary/core/rt"
	"granary/core/service/nodeinfo"
	"granary/core/service/quota"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// Handler serves the operations on people. Its fields must not change once it is in use. It is safe for
// concurrent use.
type Handler struct {
	Env         rt.Env
	Buckets     *bucket.Store
	Accounts    *identity.Store
	Objects     *object.Store
	Usage       *quota.Enforcer
	OIDC        *oidc.Client
	ProcessInfo func(context.Context) nodeinfo.Process
	Auth        *route.Authenticator
	Sessions    *route.Sessions
	Limits      Limits
	Access      *accessapi.Handler
	Console     nodeinfo.ConsoleOrigins // an empty URL means that no console is served
	// AllowHTTPPasswords accepts passwords and invitations from other machines without TLS.
	AllowHTTPPasswords bool
}
