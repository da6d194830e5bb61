package accessapi

import (
	"cmp"
	"strings"

	"granary/core/api/admin/route"
	"granary/core/api/audit"
)

// AnnotateAudit adds the rights of a new access key, token or sign-in link to its audit log entry.
func (h *Handler) AnnotateAudit(e *audit.Entry, o route.Outcome) {
	switch in := o.In.(type) {
	case CreateTokenRequest:
		e.Name, e.Scope = in.Name, in.Scope
	case SignInLinkRequest:
		e.Scope = in.Scope
	case CreateKeyRequest:
		key, _ := o.Out.(Key)
		e.Name, e.Grantee = in.Name, cmp.Or(key.ID, in.ID)
		e.Principal = string(in.parent())
		e.Policy = in.Limit
		e.Permissions = formatKeyRights(in)
	}
}

// formatKeyRights returns the cluster-wide rights of a new access key as a comma-separated list.
func formatKeyRights(in CreateKeyRequest) string {
	var rights []string
	if in.CreateBuckets {
		rights = append(rights, "create-buckets")
	}
	if in.EnableObjectLock {
		rights = append(rights, "enable-object-lock")
	}
	if in.SetDates {
		rights = append(rights, "set-dates")
	}
	return strings.Join(rights, ",")
}
