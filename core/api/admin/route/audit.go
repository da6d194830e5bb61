package route

import (
	"cmp"
	"net/http"
	"strings"

	"granary/core/api/audit"
)

// auditEntry returns the audit log entry for a request. e is nil if the request succeeded.
func auditEntry(r *http.Request, verified bool, e *Error) audit.Entry {
	e = cmp.Or(e, &Error{Status: http.StatusOK})
	return audit.Entry{
		API:       "admin",
		From:      cmp.Or(r.RemoteAddr, "@"),
		Key:       TokenOf(r).Name,
		Verified:  verified,
		Operation: r.Method + " " + r.URL.RequestURI(),
		Status:    e.Status,
		Error:     e.Code,
	}
}

// AuditRequest records a request in the audit log, unless that is nil. e is nil if the request succeeded. The
// router does this for JSON operations, but the handler of a raw operation must record its own success.
func AuditRequest(log audit.Sink, r *http.Request, verified bool, e *Error) {
	if log != nil {
		log(auditEntry(r, verified, e))
	}
}

// Outcome describes a JSON operation that has run.
type Outcome struct {
	HTTP *http.Request
	In   any // the decoded input
	Out  any // nil if the operation failed
	Err  error
}

// AuditAnnotator is implemented by the handlers whose operations grant or revoke permissions.
type AuditAnnotator interface {
	// AnnotateAudit adds the effect of an operation to its audit log entry. It must copy fields individually,
	// because request and response bodies also contain secrets.
	AnnotateAudit(*audit.Entry, Outcome)
}

// auditOperation records an authorized JSON operation in the audit log. failure is nil if it succeeded.
func (router *Router) auditOperation(handler any, o Outcome, failure *Error) {
	if router.audit == nil {
		return
	}
	e := auditEntry(o.HTTP, router.operations[o.HTTP.Pattern].Scope != ScopeNone, failure)
	if strings.Contains(o.HTTP.Pattern, bucketPattern) {
		if name := o.HTTP.PathValue("name"); !strings.Contains(o.HTTP.URL.Path+"/", "/buckets/"+name+"/") {
			e.Bucket = name // the path has an alias
		}
	}
	if annotator, ok := handler.(AuditAnnotator); ok {
		annotator.AnnotateAudit(&e, o)
	}
	router.audit(e)
}
