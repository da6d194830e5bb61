package admin

import (
	"cmp"
	"encoding/json"
	"net/http"
	"strings"

	"granary/core/api/audit"
)

// auditEntry returns the audit log entry for a request. e is nil if the request succeeded.
func auditEntry(r *http.Request, verified bool, e *Error) audit.Entry {
	e = cmp.Or(e, &Error{Status: http.StatusOK})
	return audit.Entry{API: "admin", From: cmp.Or(r.RemoteAddr, "@"), Key: requestToken(r).Name,
		Verified: verified, Operation: r.Method + " " + r.URL.RequestURI(), Status: e.Status, Error: e.Code}
}

// auditRequest records a request in the audit log. e is nil if the request succeeded.
func (h *Handler) auditRequest(r *http.Request, verified bool, e *Error) {
	if h.Audit != nil {
		h.Audit(auditEntry(r, verified, e))
	}
}

// auditOperation records an authorized request in the audit log, including the permissions that its body
// grants or revokes. out is nil if the request failed. Fields are copied individually because request and
// response bodies also contain secrets.
func (h *Handler) auditOperation(r *http.Request, in, out any, failure *Error) {
	if h.Audit == nil {
		return
	}
	e := auditEntry(r, h.scopes[r.Pattern] != ScopeNone, failure)
	switch in := in.(type) {
	case PasswordLoginRequest:
		s, _ := out.(LoginSession)
		e.Key, e.Scope, e.Verified = h.auditedUser(in), s.Scope, failure == nil
	case InviteUserRequest:
		e.Grantee, e.Change = r.PathValue("id"), formatJSON(in)
	case AddPasskeyRequest:
		p, _ := out.(Passkey)
		e.Name, e.Grantee = p.Name, p.ID
	case FinishLoginRequest, AcceptInvitationRequest, PasskeyLoginRequest:
		s, _ := out.(LoginSession)
		e.Key, e.Subject, e.Scope, e.Verified = s.User, s.Subject, s.Scope, failure == nil
	case SetProviderRequest:
		e.Name = in.Issuer
	case CreateMyKeyRequest:
		key, _ := out.(Key)
		e.Name, e.Grantee = key.Name, key.ID
	case CreateShareLinkRequest, CreateMyShareLinkRequest:
		if link, ok := out.(ShareLink); ok {
			e.Grantee, e.Principal, e.Bucket, e.Object = link.ID, link.Owner, link.Bucket, link.Prefix
			e.Permissions = formatPermissions(Grant{Read: !link.Upload, Write: link.Upload})
		}
	case CreateTokenRequest:
		e.Name, e.Scope = in.Name, in.Scope
	case SignInLinkRequest:
		e.Scope = in.Scope
	case CreateKeyRequest:
		key, _ := out.(Key)
		e.Name, e.Grantee = in.Name, cmp.Or(key.ID, in.ID)
		e.Principal, e.Policy = string(in.parent()), in.Limit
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
		e.Permissions = strings.Join(rights, ",")
	case SetMaxRetentionRequest:
		if in.Days != nil {
			e.MaxRetentionDays = *in.Days
		}
	case CreateBucketRequest:
		b, _ := out.(Bucket)
		e.Bucket, e.Grantee, e.Permissions = in.Name, cmp.Or(b.Owner, in.Owner), "read,write,owner"
	case Place:
		p, _ := out.(Place)
		e.Bucket, e.Grantee, e.Permissions = cmp.Or(p.Bucket, in.Bucket), in.Owner, "read,write"
	case Grant:
		id, _ := h.resolveKeyID(in.Key) // an ambiguous name was rejected, and is logged as given
		e.Grantee, e.Permissions, e.Object = cmp.Or(string(id), in.Key), formatPermissions(in), in.Prefix
		if b, _ := out.(Bucket); in.Prefix != "" {
			e.Policy = string(b.Policy)
		}
	case PublicPrefix, MakePrivateRequest:
		b, _ := out.(Bucket)
		e.Policy = string(b.Policy)
	case CreateIdentityRequest:
		e.Grantee, e.Change = in.ID, formatJSON(in.IdentityChange)
	case IdentityChange:
		e.Grantee, e.Change = r.PathValue("id"), formatJSON(in)
	case SetPolicyRequest:
		if failure == nil {
			e.Policy = string(in.Policy)
		}
	}
	h.Audit(e)
}

// formatJSON encodes a change to an identity, which holds no secret.
func formatJSON[T IdentityChange | InviteUserRequest](in T) string {
	text, _ := json.Marshal(in) // strings, integers and Booleans can always be encoded
	return string(text)
}

// formatPermissions returns the permissions of a grant as a comma-separated list.
func formatPermissions(g Grant) string {
	var names []string
	for i, has := range [...]bool{g.Read, g.Write, g.Owner} {
		if has {
			names = append(names, [...]string{"read", "write", "owner"}[i])
		}
	}
	return strings.Join(names, ",")
}
