package lockapi

import "granary/core/api/admin/subject"

// Handler serves the operations on object lock limits and delayed requests. Its fields must not change once it
// is in use. It is safe for concurrent use.
type Handler struct {
	*subject.Dependencies
}
