package backupapi

import (
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/monitorapi"
	"granary/core/service/alert"
	"granary/core/store/bucket"
)

// Handler serves the operations on configuration backups. Its fields must not change once it is in use. It is
// safe for concurrent use.
type Handler struct {
	Buckets *bucket.Store
	Alerts  *alert.Worker
	Layouts *layoutapi.Handler
	Monitor *monitorapi.Handler
}
