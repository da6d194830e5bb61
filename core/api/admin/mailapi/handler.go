package mailapi

import "granary/core/api/admin/subject"

// Handler serves the operations on mail. Its fields must not change once it is in use. It is safe for concurrent
// use.
type Handler struct {
	*subject.Dependencies
}
