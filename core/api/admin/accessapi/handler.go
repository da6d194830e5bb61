package accessapi

import "granary/core/api/admin/subject"

// Handler serves the operations on access keys, admin tokens and console sessions. Its fields must not change
// once it is in use. It is safe for concurrent use.
type Handler struct {
	*subject.Dependencies
}
