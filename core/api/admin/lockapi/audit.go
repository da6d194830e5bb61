package lockapi

import (
	"granary/core/api/admin/route"
	"granary/core/api/audit"
)

// AnnotateAudit adds a new maximum retention to its audit log entry.
func (h *Handler) AnnotateAudit(e *audit.Entry, o route.Outcome) {
	if in, ok := o.In.(SetMaxRetentionRequest); ok && in.Days != nil {
		e.MaxRetentionDays = *in.Days
	}
}
