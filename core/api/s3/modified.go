package s3

import (
	"net/http"
	"time"

	"granary/core/s3/auth"
	s3client "granary/core/s3/client"
)

// opsModified are the operations that accept an explicit modification date. HeadBucket only checks the
// permission, so that an import can fail before it copies anything.
var opsModified = opsOf(opPutObject, opCreateMultipartUpload, opDeleteObject, opHeadBucket)

// readModifiedDate authorizes and parses the request's explicit modification date. It needs a permission that
// only an operator can grant, because a false date defeats lifecycle rules, caches and restores to a point in
// time. Presigned URLs are excluded, since their holder could add the header.
func (c *request) readModifiedDate() error {
	values := c.headers[s3client.HeaderModified]
	if len(values) == 0 {
		return nil
	}
	if c.verified.Mechanism != auth.ByHeader || !c.caller.Principal.SetDates {
		return newError("AccessDenied", "This request is not allowed to set a modification date. Sign it in the "+
			"Authorization header, with a key that was created with --set-dates.")
	}
	date, err := http.ParseTime(values[0])
	if err != nil || date.Unix() <= 0 || len(values) > 1 || c.version != "" {
		return invalidArgument(s3client.HeaderModified, sanitizeForMessage(values[0]),
			"The value must be one HTTP date after the start of 1970, in a request without a version ID.")
	}
	c.modified = date.Unix()
	return nil
}

// setModifiedHeaders sets Last-Modified. An explicit date is repeated in its own header, by which an import
// distinguishes its copies from the writes of applications.
func (c *request) setModifiedHeaders(date time.Time, explicit bool) {
	c.setHeader("Last-Modified", formatHTTPTime(date))
	if explicit {
		c.setHeader(s3client.HeaderModified, formatHTTPTime(date))
	}
}
