package mailapi

import (
	"context"

	"granary/core/api/admin/route"
	"granary/core/api/audit"
	"granary/core/service/nodeinfo"
)

// Handler serves the operations on mail. Its fields must not change once it is in use. It is safe for concurrent
// use.
type Handler struct {
	ProcessInfo func(context.Context) nodeinfo.Process
	Auth        *route.Authenticator
	Mail        MailGateway // if nil, requests to the mail buckets fail
	Audit       audit.Sink  // may be nil
}
