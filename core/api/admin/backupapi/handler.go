package backupapi

import (
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/subject"
)

// Handler serves the operations on configuration backups. Its fields must not change once it is in use. It is
// safe for concurrent use.
type Handler struct {
	*subject.Dependencies
	Layouts *layoutapi.Handler
	Monitor *monitorapi.Handler
}
