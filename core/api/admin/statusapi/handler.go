package statusapi

import (
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/subject"
)

// Handler serves the operations on the status. Its fields must not change once it is in use. It is safe for
// concurrent use.
type Handler struct {
	*subject.Dependencies
	BucketInfo *bucketapi.Handler
}
