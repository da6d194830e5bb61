package s3

import (
	"crypto/sha256"
	"net/http"
	"strings"
	"time"

	"granary/core/store/object"
)

// The conditional headers. A copy prefixes them with copySourcePrefix.
const (
	ifMatch           = "If-Match"
	ifNoneMatch       = "If-None-Match"
	ifModifiedSince   = "If-Modified-Since"
	ifUnmodifiedSince = "If-Unmodified-Since"
	copySourcePrefix  = "X-Amz-Copy-Source-"
)

// preconditions holds the conditional headers of a read or of a copy source. Zero fields mean absent headers.
type preconditions struct {
	match, noneMatch []string
	modified         time.Time // If-Modified-Since
	unmodified       time.Time // If-Unmodified-Since
}

// parsePreconditions parses the four If-* headers with the given name prefix. A malformed date is treated as
// absent (RFC 9110).
func (c *request) parsePreconditions(prefix string) preconditions {
	return preconditions{match: c.headers[prefix+ifMatch], noneMatch: c.headers[prefix+ifNoneMatch],
		modified:   parseDateHeader(c.headers[prefix+ifModifiedSince]),
		unmodified: parseDateHeader(c.headers[prefix+ifUnmodifiedSince])}
}

// parseCopyPreconditions parses the conditions on the source of a copy. It rejects a malformed date, because
// ignoring it would overwrite the destination.
func (c *request) parseCopyPreconditions() (preconditions, error) {
	for _, name := range [...]string{copySourcePrefix + ifModifiedSince, copySourcePrefix + ifUnmodifiedSince} {
		if values := c.headers[name]; len(values) > 0 && values[0] != "" && parseDateHeader(values).IsZero() {
			return preconditions{}, invalidArgument(strings.ToLower(name), sanitizeForMessage(values[0]),
				"The value must be one date, such as Wed, 04 Mar 2026 05:06:07 GMT.")
		}
	}
	return c.parsePreconditions(copySourcePrefix), nil
}

// dateLayouts lists the formats besides those of HTTP in which clients send the dates of conditions.
var dateLayouts = [...]string{"Mon, 2 Jan 2006 15:04:05 GMT", "Mon, 2 Jan 2006 15:04:05 UTC",
	"Mon, 2 Jan 2006 15:04:05 -0700", time.RFC3339}

// parseDateHeader parses a header with a date. It returns the zero time if the header is absent, repeated or
// malformed.
func parseDateHeader(values []string) time.Time {
	if len(values) != 1 {
		return time.Time{}
	}
	if t, err := http.ParseTime(values[0]); err == nil {
		return t
	}
	for _, layout := range dateLayouts {
		if t, err := time.Parse(layout, values[0]); err == nil {
			return t.UTC()
		}
	}
	return time.Time{}
}

// failedHeader returns the name of the first condition that an object fails, or "" if all hold. If-Match takes
// precedence over If-Unmodified-Since, and If-None-Match over If-Modified-Since.
//
// As in S3, an If-Modified-Since in the future is ignored. The object's own time is never in the future, even
// if it was written by a node whose clock is ahead.
//
// Source: RFC 9110, section 13.2.2.
func (k *preconditions) failedHeader(info *object.Info, now time.Time) string {
	modified := info.Modified().Truncate(time.Second)
	switch {
	case len(k.match) > 0 && !etagMatches(k.match, info.ETag, false):
		return ifMatch
	case len(k.match) == 0 && !k.unmodified.IsZero() && modified.After(k.unmodified):
		return ifUnmodifiedSince
	case len(k.noneMatch) > 0:
		if etagMatches(k.noneMatch, info.ETag, true) {
			return ifNoneMatch
		}
	case k.modified.IsZero() || k.modified.After(now) && k.modified.After(modified):
	case !modified.After(k.modified):
		return ifModifiedSince
	}
	return ""
}

// etagMatches reports whether any ETag in the comma-separated lists matches etag. Weak ETags match only if
// weak is set.
func etagMatches(lists []string, etag string, weak bool) bool {
	for _, list := range lists {
		for one := range strings.SplitSeq(list, ",") {
			one = strings.TrimSpace(one)
			if weak {
				one = strings.TrimPrefix(one, "W/")
			}
			if one == "*" || unquoteETag(one) == etag {
				return true
			}
		}
	}
	return false
}

// checkConditions returns PreconditionFailed or NotModified if the object fails the preconditions of a read.
func (c *request) checkConditions(info *object.Info) error {
	k := c.parsePreconditions("")
	switch failed := k.failedHeader(info, c.h.env.Wall()); failed {
	case ifMatch, ifUnmodifiedSince:
		return newError("PreconditionFailed", "").addDetail("Condition", failed)
	case ifNoneMatch, ifModifiedSince:
		c.setValidatorHeaders(info)
		c.setFreshnessHeaders(info)
		return newError("NotModified", "")
	}
	return nil
}

// ifRangeMatches reports whether the Range header applies, because If-Range is absent or matches the object.
func (c *request) ifRangeMatches(info *object.Info) bool {
	values := c.headers["If-Range"]
	if len(values) == 0 {
		return true
	}
	value := strings.TrimSpace(values[0])
	if t, err := http.ParseTime(value); err == nil {
		return info.Modified().Truncate(time.Second).Equal(t)
	}
	return value == quoteETag(info.ETag)
}

// applyWriteCondition parses the If-Match or If-None-Match condition of a write. It fails a PutObject early
// if the condition does not currently hold, so that clients that wait for 100-continue do not upload in vain.
// Other operations are left to the store, which alone can recognize the retry of a request that succeeded.
func (c *request) applyWriteCondition() error {
	if !opsIfMatch.has(c.opID) {
		return nil
	}
	match, absent := c.headers["If-Match"], len(c.headers["If-None-Match"]) > 0
	switch {
	case len(match) == 0 && !absent:
		return nil
	case len(match) > 1 || len(match) > 0 && absent:
		return newError("NotImplemented", "Only one condition is supported: either If-Match with a single ETag, "+
			"or If-None-Match.")
	}
	k := object.Condition{Absent: absent}
	if !absent {
		if k.ETag = unquoteETag(match[0]); k.ETag == "" {
			return invalidArgument("If-Match", sanitizeForMessage(match[0]), "The value must be an ETag or *.")
		}
		if err := c.authorizeExtraAction("s3:GetObject"); err != nil {
			return err
		}
	}
	if id := c.headers.Get("Amz-Sdk-Invocation-Id"); id != "" {
		sum := sha256.Sum256([]byte(string(c.signer.Key.ID) + "\x00" + id))
		k.RequestID = sum[:16]
	}
	if err := c.checkImported(&c.bucket, c.key); err != nil {
		return err
	}
	c.write.Condition = k
	if c.opID != opPutObject {
		return nil
	}
	return c.objects.CheckCondition(c.ctx, c.bucket.ID, c.key, k)
}

// failedConditionHeader returns If-Match or If-None-Match, whichever made a conditional write fail. The s3fs
// client reads this name from the error response.
func (c *request) failedConditionHeader() string {
	if c.write.Condition.Absent {
		return "If-None-Match"
	}
	return "If-Match"
}
