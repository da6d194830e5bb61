package bucketapi

import (
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/subject"
)

// Handler serves the operations on buckets. Its fields must not change once it is in use. It is safe for
// concurrent use.
type Handler struct {
	*subject.Dependencies
	Access *accessapi.Handler
}
