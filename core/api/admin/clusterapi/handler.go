package clusterapi

import (
	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/statusapi"
	"granary/core/api/admin/subject"
)

// Handler serves the operations on the members of the cluster. Its fields must not change once it is in use. It
// is safe for concurrent use.
type Handler struct {
	*subject.Dependencies
	Delays *lockapi.Handler
	Status *statusapi.Handler
}
