package s3

import (
	"crypto/sha256"
	"net/http"
	"strings"
	"time"

	"granary/core/store/object"
)

// preconditions holds the conditional headers of a read or of a copy source. Zero fields mean absent headers.
type preconditions struct {
	match, noneMatch  []string
	modified          time.Time // If-Modified-Since
	unmodified        time.Time // If-Unmodified-Since
	any, matchPresent bool
}

// parsePreconditions parses the four If-* headers with the given name prefix.
func (c *request) parsePreconditions(prefix string) (k preconditions) {
	k.match, k.noneMatch = c.headers[prefix+"If-Match"], c.headers[prefix+"If-None-Match"]
	k.modified = parseDateHeader(c.headers[prefix+"If-Modified-Since"])
	k.unmodified = parseDateHeader(c.headers[prefix+"If-Unmodified-Since"])
	k.matchPresent = len(k.match) > 0
	k.any = k.matchPresent || len(k.noneMatch) > 0 || !k.modified.IsZero() || !k.unmodified.IsZero()
	return k
}

// parseDateHeader parses an HTTP date header. A malformed date is treated as absent (RFC 9110).
func parseDateHeader(values []string) time.Time {
	if len(values) != 1 {
		return time.Time{}
	}
	t, err := http.ParseTime(values[0])
	if err != nil {
		return time.Time{}
	}
	return t
}

// evaluate returns 0 if the preconditions hold for an object, and otherwise the HTTP status 412 or 304.
// If-Match takes precedence over If-Unmodified-Since, and If-None-Match over If-Modified-Since.
//
// Source: RFC 9110, section 13.2.2, which S3 follows.
func (k *preconditions) evaluate(info *object.Info) int {
	if !k.any {
		return 0
	}
	modified := info.Modified().Truncate(time.Second)
	switch {
	case k.matchPresent && !etagMatches(k.match, info.ETag, false):
		return http.StatusPreconditionFailed
	case !k.matchPresent && !k.unmodified.IsZero() && modified.After(k.unmodified):
		return http.StatusPreconditionFailed
	case len(k.noneMatch) > 0:
		if etagMatches(k.noneMatch, info.ETag, true) {
			return http.StatusNotModified
		}
		return 0
	case !k.modified.IsZero() && !modified.After(k.modified):
		return http.StatusNotModified
	}
	return 0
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
	switch k.evaluate(info) {
	case http.StatusPreconditionFailed:
		return newError("PreconditionFailed", "")
	case http.StatusNotModified:
		c.setValidatorHeaders(info)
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
		sum := sha256.Sum256([]byte(string(c.accessKey.ID) + "\x00" + id))
		k.RequestID = sum[:16]
	}
	if err := c.checkImported(&c.bucket, c.key); err != nil {
		return err
	}
	c.write.Condition = k
	if c.opID != opPutObject {
		return nil
	}
	return c.h.objects.CheckCondition(c.ctx, c.bucket.ID, c.key, k)
}

// failedConditionHeader returns If-Match or If-None-Match, whichever made a conditional write fail. The s3fs
// client reads this name from the error response.
func (c *request) failedConditionHeader() string {
	if c.write.Condition.Absent {
		return "If-None-Match"
	}
	return "If-Match"
}
