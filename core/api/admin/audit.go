package admin

import (
	"cmp"
	"net/http"
	"strings"

	"granary/core/api/audit"
)

// auditEntry returns the audit entry of a request. e is nil if it succeeded.
func auditEntry(r *http.Request, verified bool, e *Error) audit.Entry {
	e = cmp.Or(e, &Error{Status: http.StatusOK})
	return audit.Entry{API: "admin", From: cmp.Or(r.RemoteAddr, "@"), Key: bearerOf(r).Name,
		Verified: verified, Operation: r.Method + " " + r.URL.RequestURI(), Status: e.Status, Error: e.Code}
}

// note tells the audit of a request. e is nil if it succeeded.
func (h *Handler) note(r *http.Request, verified bool, e *Error) {
	if h.Audit != nil {
		h.Audit(auditEntry(r, verified, e))
	}
}

// noteOperation is note for an admitted request, with the rights that its body grants or revokes. out is nil
// if it failed. Fields are copied one by one, because bodies and responses also hold secrets.
func (h *Handler) noteOperation(r *http.Request, in, out any, refused *Error) {
	if h.Audit == nil {
		return
	}
	e := auditEntry(r, true, refused)
	switch in := in.(type) {
	case NewToken:
		e.Name, e.Scope = in.Name, in.Scope
	case NewLink:
		e.Scope = in.Scope
	case NewKey:
		key, _ := out.(Key)
		e.Name, e.Grantee = in.Name, cmp.Or(key.ID, in.ID)
		var rights []string
		if in.CreateBuckets {
			rights = append(rights, "create-buckets")
		}
		if in.EnableObjectLock {
			rights = append(rights, "enable-object-lock")
		}
		e.Permissions = strings.Join(rights, ",")
	case MaxRetention:
		if in.Days != nil {
			e.MaxRetentionDays = *in.Days
		}
	case NewBucket:
		b, _ := out.(Bucket)
		e.Bucket, e.Grantee, e.Permissions = in.Name, cmp.Or(b.Owner, in.Owner), "read,write,owner"
	case Grant:
		id, _ := h.keyID(in.Key) // an ambiguous name was refused, and is logged as given
		e.Grantee, e.Permissions = cmp.Or(string(id), in.Key), listPermissions(in)
	case Policy:
		if refused == nil {
			e.Policy = string(in.Policy)
		}
	}
	h.Audit(e)
}

// listPermissions returns the permissions of a grant, separated by commas.
func listPermissions(g Grant) string {
	var names []string
	for i, has := range [...]bool{g.Read, g.Write, g.Owner} {
		if has {
			names = append(names, [...]string{"read", "write", "owner"}[i])
		}
	}
	return strings.Join(names, ",")
}
