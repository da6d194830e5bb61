package s3

import (
	"crypto/sha256"
	"net/http"
	"strings"
	"time"

	"granary/core/store/object"
)

// conditions are the preconditions of a read or of a copy's source. Zero fields are absent.
type conditions struct {
	match, noneMatch  []string
	modified          time.Time // If-Modified-Since
	unmodified        time.Time // If-Unmodified-Since
	any, matchPresent bool
}

// conditionsOf reads the four headers that begin with prefix.
func (c *call) conditionsOf(prefix string) (k conditions) {
	k.match, k.noneMatch = c.fields[prefix+"If-Match"], c.fields[prefix+"If-None-Match"]
	k.modified = headerTime(c.fields[prefix+"If-Modified-Since"])
	k.unmodified = headerTime(c.fields[prefix+"If-Unmodified-Since"])
	k.matchPresent = len(k.match) > 0
	k.any = k.matchPresent || len(k.noneMatch) > 0 || !k.modified.IsZero() || !k.unmodified.IsZero()
	return k
}

// headerTime parses the time of a header. A malformed one counts as absent (RFC 9110).
func headerTime(values []string) time.Time {
	if len(values) != 1 {
		return time.Time{}
	}
	t, err := http.ParseTime(values[0])
	if err != nil {
		return time.Time{}
	}
	return t
}

// verdictOf returns 0 if the conditions hold for an object, else the status of the failed kind: 412 or 304.
// If-Match takes precedence over If-Unmodified-Since, and If-None-Match over If-Modified-Since.
//
// Source: RFC 9110, section 13.2.2, which S3 follows.
func (k *conditions) verdictOf(info *object.Info) int {
	if !k.any {
		return 0
	}
	modified := info.Modified().Truncate(time.Second)
	switch {
	case k.matchPresent && !matches(k.match, info.ETag, false):
		return http.StatusPreconditionFailed
	case !k.matchPresent && !k.unmodified.IsZero() && modified.After(k.unmodified):
		return http.StatusPreconditionFailed
	case len(k.noneMatch) > 0:
		if matches(k.noneMatch, info.ETag, true) {
			return http.StatusNotModified
		}
		return 0
	case !k.modified.IsZero() && !modified.After(k.modified):
		return http.StatusNotModified
	}
	return 0
}

// matches reports whether one of the listed ETags is the object's. Weak ones match only in a weak comparison.
func matches(lists []string, etag string, weak bool) bool {
	for _, list := range lists {
		for one := range strings.SplitSeq(list, ",") {
			one = strings.TrimSpace(one)
			if weak {
				one = strings.TrimPrefix(one, "W/")
			}
			if one == "*" || unquoted(one) == etag {
				return true
			}
		}
	}
	return false
}

// checkConditions checks the conditions of a read against the object.
func (c *call) checkConditions(info *object.Info) error {
	k := c.conditionsOf("")
	switch k.verdictOf(info) {
	case http.StatusPreconditionFailed:
		return refuse("PreconditionFailed", "")
	case http.StatusNotModified:
		c.validators(info)
		return refuse("NotModified", "")
	}
	return nil
}

// ifRange reports whether the range applies: there is no If-Range header, or it matches.
func (c *call) ifRange(info *object.Info) bool {
	values := c.fields["If-Range"]
	if len(values) == 0 {
		return true
	}
	value := strings.TrimSpace(values[0])
	if t, err := http.ParseTime(value); err == nil {
		return info.Modified().Truncate(time.Second).Equal(t)
	}
	return value == quoted(info.ETag)
}

// writeCondition reads the condition of a write. It refuses a PutObject whose condition does not hold now, so
// that clients which wait for 100-continue send no content for nothing. Of the others only the store can tell
// whether they repeat a request that succeeded.
func (c *call) writeCondition() error {
	if !opsIfMatch.has(c.opID) {
		return nil
	}
	match, absent := c.fields["If-Match"], len(c.fields["If-None-Match"]) > 0
	switch {
	case len(match) == 0 && !absent:
		return nil
	case len(match) > 1 || len(match) > 0 && absent:
		return refuse("NotImplemented", "Send one condition: If-Match with one ETag, or If-None-Match.")
	}
	k := object.Condition{Absent: absent}
	if !absent {
		if k.ETag = unquoted(match[0]); k.ETag == "" {
			return invalidArgument("If-Match", printable(match[0]), "Give an ETag, or *.")
		}
		if err := c.require("s3:GetObject"); err != nil {
			return err
		}
	}
	if id := c.fields.Get("Amz-Sdk-Invocation-Id"); id != "" {
		sum := sha256.Sum256([]byte(string(c.signer.ID) + "\x00" + id))
		k.Request = sum[:16]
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

// failedCondition names the header of a write whose condition does not hold. s3fs reads that in the error.
func (c *call) failedCondition() string {
	if c.write.Condition.Absent {
		return "If-None-Match"
	}
	return "If-Match"
}
