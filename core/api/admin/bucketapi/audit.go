package bucketapi

import (
	"cmp"
	"encoding/json"
	"fmt"

	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/route"
	"granary/core/api/audit"
)

// AnnotateAudit adds the permissions that an operation grants or revokes to its audit log entry.
func (h *Handler) AnnotateAudit(e *audit.Entry, o route.Outcome) {
	b, _ := o.Out.(Bucket)
	switch in := o.In.(type) {
	case CreateBucketRequest:
		e.Bucket = in.Name
		e.Grantee = cmp.Or(b.Owner, in.Owner)
		e.Permissions = "read,write,owner"
	case TransferBucketRequest:
		e.Grantee = cmp.Or(b.Owner, in.Owner)
		e.Permissions = "read,write,owner"
	case Grant:
		id, _ := h.Access.ResolveKeyID(in.Key) // an ambiguous name was rejected, and is logged as given
		e.Grantee = cmp.Or(string(id), in.Key)
		e.Permissions = in.joinPermissions(",")
		e.Object = in.Prefix
		if in.Prefix != "" {
			e.Policy = string(b.Policy)
		}
	case AliasRequest:
		change, _ := json.Marshal(in) // a string cannot fail
		e.Change = string(change)
	case SetTrashRequest:
		e.Change = fmt.Sprintf(`{"enabled":%t}`, in.Enabled != nil && *in.Enabled)
	case SetTrashEmptierRequest:
		e.Grantee = in.ID
		e.Permissions = "empty-trash"
		e.Change = fmt.Sprintf(`{"allowed":%t}`, in.Allowed)
	case PublicPrefix, MakePrivateRequest:
		e.Policy = string(b.Policy)
	case SetPolicyRequest:
		if o.Err == nil {
			e.Policy = string(in.Policy)
		}
	case lockapi.SetMaxRetentionRequest:
		if in.Days != nil {
			e.MaxRetentionDays = *in.Days
		}
	}
}
