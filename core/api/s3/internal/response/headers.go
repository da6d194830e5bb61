package response

import (
	"net/http"
	"net/url"
	"time"

	"granary/core/api/s3/internal/backend"
	"granary/core/api/s3/internal/s3xml"
	s3client "granary/core/s3/client"
	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// SetExpirationHeader sets x-amz-expiration if a lifecycle rule will expire the object.
func (w *Writer) SetExpirationHeader(b *bucket.Bucket, info *object.Info) {
	if len(b.Lifecycle) == 0 || w.request.Version != "" { // the header applies only to the current version
		return
	}
	at, rule, ok := b.Lifecycle.ExpirationTime(w.config.LifecycleDay, string(info.Key),
		lifecycle.Version{Size: info.Size, Tags: backend.TagsOf(info), Modified: info.Modified()})
	if ok {
		w.SetHeader("X-Amz-Expiration", `expiry-date="`+FormatTime(at)+`", rule-id="`+url.QueryEscape(rule)+`"`)
	}
}

// SetModifiedHeaders sets Last-Modified. An explicit date is repeated in its own header, by which an import
// distinguishes its copies from the writes of applications. A recovery gives those an explicit date too, so a further
// header marks a date that is restored.
func (w *Writer) SetModifiedHeaders(date time.Time, explicit, restored bool) {
	w.SetHeader("Last-Modified", FormatTime(date))
	if explicit {
		w.SetHeader(s3client.HeaderModified, FormatTime(date))
	}
	if restored {
		w.SetHeader(s3client.HeaderDateRestored, "true")
	}
}

// SetChecksumHeaders sets the x-amz-checksum-* response headers.
func (w *Writer) SetChecksumHeaders(sums []object.Checksum) {
	for _, s := range sums {
		if name := s3xml.ChecksumHeader(s.Algo); name != "" {
			w.SetHeader(name, s.Value)
			if s.Type != "" {
				w.SetHeader("X-Amz-Checksum-Type", s.Type)
			}
		}
	}
}

// QuoteETag encloses an ETag in double quotes.
func QuoteETag(etag string) string { return `"` + etag + `"` }

// FormatTime formats a time as an HTTP date.
func FormatTime(t time.Time) string { return t.UTC().Format(http.TimeFormat) }

// SetVersionHeader sets x-amz-version-id if the version has a client-visible ID.
func (w *Writer) SetVersionHeader(b *bucket.Bucket, name string) {
	if id := VersionIDOf(b, name); id != "" {
		w.SetHeader("X-Amz-Version-Id", id)
	}
}

// SetNewVersionHeader is like SetVersionHeader for PutObject and PostObject, which as in S3 do not name the null
// version that they write while versioning is suspended.
func (w *Writer) SetNewVersionHeader(name string) {
	if name != "" && name != object.NullVersion {
		w.SetHeader("X-Amz-Version-Id", name)
	}
}

// VersionIDOf returns the client-visible ID of a version, or "" for an object in a bucket that never had
// versioning. The version's name takes precedence over the bucket's settings, because this node's copy of the
// settings may be a few seconds older than those under which the replicas accepted the write.
func VersionIDOf(b *bucket.Bucket, name string) string {
	if name == "" && b.Versioning != bucket.Unversioned {
		return object.NullVersion
	}
	return name
}

// SetAbortHeaders sets x-amz-abort-date and x-amz-abort-rule-id if a lifecycle rule will abort the upload.
func (w *Writer) SetAbortHeaders(b *bucket.Bucket, initiated time.Time) {
	if at, rule, ok := b.Lifecycle.AbortTime(w.config.LifecycleDay, string(w.request.Key), initiated); ok {
		w.SetHeader("X-Amz-Abort-Date", FormatTime(at))
		w.SetHeader("X-Amz-Abort-Rule-Id", url.PathEscape(rule))
	}
}
