package s3

import (
	"maps"
	"slices"
	"strings"

	"granary/core/store/object"
)

// grantHeaders lists the headers that specify an ACL entry by entry, with the permission that each grants.
var grantHeaders = [...]struct{ name, permission string }{
	{"X-Amz-Grant-Read", "READ"},
	{"X-Amz-Grant-Write", "WRITE"},
	{"X-Amz-Grant-Read-Acp", "READ_ACP"},
	{"X-Amz-Grant-Write-Acp", "WRITE_ACP"},
	{"X-Amz-Grant-Full-Control", "FULL_CONTROL"},
}

// readGrantHeaders parses the x-amz-grant-* headers, each a list such as `id="GK1", uri="http://..."`.
//
// It must precede authorization. If the headers make something public, it adds the equivalent canned ACL to the
// request's headers, so that they cannot evade a policy's condition on s3:x-amz-acl.
func (c *request) readGrantHeaders() error {
	if !opsACLHeaders.has(c.opID) {
		return nil
	}
	for _, h := range grantHeaders {
		for _, list := range c.headers[h.name] {
			for item := range strings.SplitSeq(list, ",") {
				kind, grantee, _ := strings.Cut(item, "=")
				kind, grantee = strings.ToLower(strings.TrimSpace(kind)), strings.Trim(grantee, `" `)
				if grantee == "" || kind != "id" && kind != "uri" && kind != "emailaddress" {
					return invalidArgument(strings.ToLower(h.name), sanitizeForMessage(list),
						`Each grantee must have the form id="KEY" or uri="GROUP".`)
				}
				c.headerGrants = append(c.headerGrants, aclGrant{grantee, h.permission})
			}
		}
	}

	if len(c.headerGrants) > 0 && c.headers[object.HeaderACL] != nil {
		return newError("InvalidRequest", "A request must not have both x-amz-acl and x-amz-grant-* headers.")
	}
	if slices.Contains(c.headerGrants, publicReadGrant) {
		c.headers = maps.Clone(c.headers)
		c.headers[object.HeaderACL] = []string{object.ACLPublicRead}
	}
	return nil
}

// parseACLHeaders validates the ACL in the request's headers, and reports whether the ACL to store is public-read.
func (c *request) parseACLHeaders() (public bool, err error) {
	if len(c.headerGrants) > 0 {
		return c.checkGrants(c.withoutKeyGrants(c.headerGrants)...)
	}
	return c.parseCannedACL()
}
