package peopleapi

import (
	"cmp"
	"encoding/json"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/route"
	"granary/core/api/audit"
)

// AnnotateAudit adds the person who signed in, or the change to an identity, to an operation's audit log entry.
func (h *Handler) AnnotateAudit(e *audit.Entry, o route.Outcome) {
	switch in := o.In.(type) {
	// A sign-in has no token, so its entry counts as verified only once it has succeeded.
	case PasswordLoginRequest:
		s, _ := o.Out.(LoginSession)
		e.Key = h.auditedUser(in)
		e.Scope = s.Scope
		e.Verified = o.Err == nil
	case FinishLoginRequest, AcceptInvitationRequest, PasskeyLoginRequest:
		s, _ := o.Out.(LoginSession)
		e.Key = s.User
		e.Subject = s.Subject
		e.Scope = s.Scope
		e.Verified = o.Err == nil

	case CreateIdentityRequest:
		e.Grantee, e.Change = in.ID, formatJSON(in.IdentityChange)
	case IdentityChange:
		e.Grantee, e.Change = o.HTTP.PathValue("id"), formatJSON(in)
	case InviteUserRequest:
		e.Grantee, e.Change = o.HTTP.PathValue("id"), formatJSON(in)
	case SetProviderRequest:
		e.Name = in.Issuer
	case Place:
		p, _ := o.Out.(Place)
		e.Bucket = cmp.Or(p.Bucket, in.Bucket)
		e.Grantee = in.Owner
		e.Permissions = "read,write"

	case AddPasskeyRequest:
		p, _ := o.Out.(Passkey)
		e.Name, e.Grantee = p.Name, p.ID
	case CreateMyKeyRequest:
		key, _ := o.Out.(accessapi.Key)
		e.Name, e.Grantee = key.Name, key.ID
	case CreateShareLinkRequest, CreateMyShareLinkRequest:
		if link, ok := o.Out.(ShareLink); ok {
			e.Grantee = link.ID
			e.Principal = link.Owner
			e.Bucket = link.Bucket
			e.Object = link.Prefix
			e.Permissions = "read"
			if link.Upload {
				e.Permissions = "write"
			}
		}
	}
}

// formatJSON encodes a change to an identity, which holds no secret.
func formatJSON[T IdentityChange | InviteUserRequest](in T) string {
	text, _ := json.Marshal(in) // strings, integers and Booleans can always be encoded
	return string(text)
}
