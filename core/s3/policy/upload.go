package policy

import (
	"net/http"
	"slices"
)

// UploadHeaderNames lists the headers that condition keys refer to and that a multipart upload sends only with
// CreateMultipartUpload.
var UploadHeaderNames = []string{"X-Amz-Acl", "X-Amz-Object-Lock-Legal-Hold", "X-Amz-Object-Lock-Mode",
	"X-Amz-Object-Lock-Retain-Until-Date", "X-Amz-Server-Side-Encryption",
	"X-Amz-Server-Side-Encryption-Customer-Algorithm", "X-Amz-Storage-Class", "X-Amz-Tagging",
	"X-Amz-Website-Redirect-Location"}

// objectHeaders returns the headers that describe the object being written, for the names in UploadHeaderNames.
func (r *Request) objectHeaders() http.Header {
	if r.UploadHeaders != nil {
		return r.UploadHeaders
	}
	return r.Header
}

// NeedsUploadHeaders reports whether any condition depends on Request.UploadHeaders.
func (p *Policy) NeedsUploadHeaders() bool {
	return p != nil && slices.ContainsFunc(p.statements, func(s statement) bool {
		return slices.ContainsFunc(s.conditions, func(c condition) bool { return c.key.ofUpload })
	})
}
