package request

import (
	"maps"
	"slices"
	"strings"

	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/s3err"
	"granary/core/store/object"
)

// AllUsersGroup is the ACL grantee that stands for anonymous requests.
const AllUsersGroup = "http://acs.amazonaws.com/groups/global/AllUsers"

// ACLGrant is an ACL entry: one permission of an access key or of a group.
type ACLGrant struct{ Grantee, Permission string }

// PublicReadGrant is the entry that distinguishes the canned ACL public-read from private.
var PublicReadGrant = ACLGrant{AllUsersGroup, "READ"}

// grantHeaders lists the headers that specify an ACL entry by entry, with the permission that each grants.
var grantHeaders = [...]struct{ name, permission string }{
	{"X-Amz-Grant-Read", "READ"},
	{"X-Amz-Grant-Write", "WRITE"},
	{"X-Amz-Grant-Read-Acp", "READ_ACP"},
	{"X-Amz-Grant-Write-Acp", "WRITE_ACP"},
	{"X-Amz-Grant-Full-Control", "FULL_CONTROL"},
}

// ParseGrantHeaders parses the x-amz-grant-* headers, each a list such as `id="GK1", uri="http://..."`.
//
// It must precede authorization. If the headers make something public, it adds the equivalent canned ACL to the
// request's headers, so that they cannot evade a policy's condition on s3:x-amz-acl.
func (r *Request) ParseGrantHeaders() error {
	if !operation.WithACLHeaders.Has(r.Op) {
		return nil
	}

	for _, h := range grantHeaders {
		for _, list := range r.Headers[h.name] {
			for item := range strings.SplitSeq(list, ",") {
				kind, grantee, _ := strings.Cut(item, "=")
				kind, grantee = strings.ToLower(strings.TrimSpace(kind)), strings.Trim(grantee, `" `)
				if grantee == "" || (kind != "id" && kind != "uri" && kind != "emailaddress") {
					return s3err.InvalidArgument(strings.ToLower(h.name), s3err.Sanitize(list),
						`Each grantee must have the form id="KEY" or uri="GROUP".`)
				}
				r.ACLGrants = append(r.ACLGrants, ACLGrant{grantee, h.permission})
			}
		}
	}

	if len(r.ACLGrants) > 0 && r.Headers[object.HeaderACL] != nil {
		return s3err.New("InvalidRequest", "A request must not have both x-amz-acl and x-amz-grant-* headers.")
	}
	if slices.Contains(r.ACLGrants, PublicReadGrant) {
		r.Headers = maps.Clone(r.Headers)
		r.Headers[object.HeaderACL] = []string{object.ACLPublicRead}
	}
	return nil
}
