package monitorapi

import (
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/subject"
)

// Handler serves the operations on monitoring. Its fields must not change once it is in use. It is safe for
// concurrent use.
type Handler struct {
	*subject.Dependencies
	Delays *lockapi.Handler
	Access *accessapi.Handler
}
