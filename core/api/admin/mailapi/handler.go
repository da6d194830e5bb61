package mailapi

import (
	"context"

	"granary/core/api/admin/nodeinfo"
	"granary/core/api/admin/route"
	"granary/core/api/audit"
)

// Handler serves the operations on mail. Its fields must not change once it is in use. It is safe for concurrent
// use.
type Handler struct {
	// ProcessInfo returns the configuration and disk state of the process that hosts the node.
	ProcessInfo func(context.Context) nodeinfo.Process
	// Audit receives the entries of raw operations. It may be nil.
	Audit audit.Sink
	// Mail gives access to the mail server's buckets. If nil, such requests fail.
	Mail MailGateway
	// Auth verifies the bearer tokens of requests.
	Auth *route.Authenticator
}
