package request

import (
	"net/http"
	"strings"
	"time"

	"granary/core/api/s3/internal/s3err"
	"granary/core/store/object"
)

// The conditional headers. A copy prefixes them with copySourcePrefix.
const (
	IfMatch           = "If-Match"
	IfNoneMatch       = "If-None-Match"
	IfModifiedSince   = "If-Modified-Since"
	IfUnmodifiedSince = "If-Unmodified-Since"
	copySourcePrefix  = "X-Amz-Copy-Source-"
)

// Preconditions holds the conditional headers of a read or of a copy source. Zero fields mean absent headers.
type Preconditions struct {
	match, noneMatch []string
	modified         time.Time // If-Modified-Since
	unmodified       time.Time // If-Unmodified-Since
}

// ParsePreconditions parses the four If-* headers with the given name prefix. A malformed date is treated as
// absent (RFC 9110).
func (r *Request) ParsePreconditions(prefix string) Preconditions {
	return Preconditions{
		match:      r.Headers[prefix+IfMatch],
		noneMatch:  r.Headers[prefix+IfNoneMatch],
		modified:   parseDateHeader(r.Headers[prefix+IfModifiedSince]),
		unmodified: parseDateHeader(r.Headers[prefix+IfUnmodifiedSince]),
	}
}

// ParseCopyPreconditions parses the conditions on the source of a copy. It rejects a malformed date, because
// ignoring it would overwrite the destination.
func (r *Request) ParseCopyPreconditions() (Preconditions, error) {
	for _, name := range [...]string{copySourcePrefix + IfModifiedSince, copySourcePrefix + IfUnmodifiedSince} {
		if values := r.Headers[name]; len(values) > 0 && values[0] != "" && parseDateHeader(values).IsZero() {
			return Preconditions{}, s3err.InvalidArgument(strings.ToLower(name), s3err.Sanitize(values[0]),
				"The value must be one date, such as Wed, 04 Mar 2026 05:06:07 GMT.")
		}
	}
	return r.ParsePreconditions(copySourcePrefix), nil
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

// FailedHeader returns the name of the first condition that an object fails, or "" if all hold. If-Match takes
// precedence over If-Unmodified-Since, and If-None-Match over If-Modified-Since.
//
// As in S3, an If-Modified-Since in the future is ignored. The object's own time is never in the future, even
// if it was written by a node whose clock is ahead.
//
// Source: RFC 9110, section 13.2.2.
func (p *Preconditions) FailedHeader(info *object.Info, now time.Time) string {
	modified := info.Modified().Truncate(time.Second)
	switch {
	case len(p.match) > 0 && !etagMatches(p.match, info.ETag, false):
		return IfMatch
	case len(p.match) == 0 && !p.unmodified.IsZero() && modified.After(p.unmodified):
		return IfUnmodifiedSince
	case len(p.noneMatch) > 0:
		if etagMatches(p.noneMatch, info.ETag, true) {
			return IfNoneMatch
		}
	case p.modified.IsZero() || (p.modified.After(now) && p.modified.After(modified)):
	case !modified.After(p.modified):
		return IfModifiedSince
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
			if one == "*" || UnquoteETag(one) == etag {
				return true
			}
		}
	}
	return false
}

// UnquoteETag strips whitespace and quotes from an ETag, since clients send it with or without them.
func UnquoteETag(etag string) string { return strings.Trim(strings.TrimSpace(etag), `"`) }
