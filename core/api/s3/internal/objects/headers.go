package objects

import (
	"slices"
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/s3/importstate"
	"granary/core/store/object"
)

// setObjectHeaders sets the response headers that describe an object in GetObject and HeadObject.
func setObjectHeaders(w *response.Writer, r *request.Request, a *access.Authorization, info *object.Info) {
	h := w.HTTP.Header()
	h["Content-Type"] = []string{"binary/octet-stream"}
	setTagCountHeader(w, r, a, info)
	for i := range info.Headers {
		if info.Headers[i].Name == object.HeaderTagging {
			continue
		}
		isHiddenMark := info.Headers[i].Name == importstate.HeaderMark && !r.BypassesReadThrough()
		if info.Headers[i].Name == object.HeaderACL || isHiddenMark {
			continue
		}
		// User metadata names are sent in lowercase, as S3 does, because some clients preserve the case.
		h[info.Headers[i].Name] = []string{info.Headers[i].Value}
	}

	setRestoreHeader(w, info)
	setValidatorHeaders(w, a, info)
	w.SetExpirationHeader(&a.Bucket, info)
	w.SetHeader("Accept-Ranges", "bytes")
	w.SetHeader("X-Content-Type-Options", "nosniff")

	for i := range responseOverrides {
		if value, ok := r.Params.Lookup(responseOverrides[i].param); ok {
			w.SetHeader(responseOverrides[i].header, value)
		}
	}

	// The type is examined last, because a parameter may have overridden it.
	if !isNonScriptableType(h["Content-Type"][0]) {
		w.SetHeader("Content-Security-Policy", sandboxPolicy)
	}
}

// sandboxPolicy is a Content-Security-Policy that gives a served page a unique origin. The page then cannot
// access the cookies or storage of the endpoint's host, or other consoles on that host.
const sandboxPolicy = "sandbox allow-downloads allow-forms allow-modals allow-popups " +
	"allow-popups-to-escape-sandbox allow-scripts allow-top-navigation-by-user-activation"

// nonScriptableTypes lists the media types for which browsers do not run scripts in the endpoint's origin. They are
// served without a sandbox, because some browsers do not display a PDF or play a video in one.
var nonScriptableTypes = []string{
	"application/json", "application/octet-stream", "application/pdf", "binary/octet-stream", "text/plain",
	"audio/aac", "audio/flac", "audio/mp4", "audio/mpeg", "audio/ogg", "audio/wav", "audio/webm",
	"image/avif", "image/bmp", "image/gif", "image/jpeg", "image/png", "image/webp", "image/x-icon",
	"video/mp4", "video/mpeg", "video/ogg", "video/quicktime", "video/webm",
}

// isNonScriptableType reports whether a Content-Type is in nonScriptableTypes. A value that contains a comma never is,
// because browsers parse it as a list and use the last type.
func isNonScriptableType(contentType string) bool {
	typ, _, _ := strings.Cut(contentType, ";")
	return !strings.Contains(contentType, ",") &&
		slices.Contains(nonScriptableTypes, strings.ToLower(strings.Trim(typ, " \t")))
}

// setValidatorHeaders sets the ETag and Last-Modified headers, along with the version ID and object lock
// headers.
func setValidatorHeaders(w *response.Writer, a *access.Authorization, info *object.Info) {
	w.SetHeader("Etag", response.QuoteETag(info.ETag))
	w.SetModifiedHeaders(info.Modified(), info.ExplicitDate != 0, info.DateRestored)
	w.SetVersionHeader(&a.Bucket, info.VersionName)
	setLockHeaders(w, a, info)
}

// setFreshnessHeaders sets the Cache-Control and Expires headers of a 304 response, with which a cache renews
// its copy (RFC 9110, section 15.4.5).
func setFreshnessHeaders(w *response.Writer, r *request.Request, info *object.Info) {
	isFreshness := func(name string) bool { return name == "Cache-Control" || name == "Expires" }
	for _, h := range info.Headers {
		if isFreshness(h.Name) {
			w.SetHeader(h.Name, h.Value)
		}
	}
	for _, o := range responseOverrides {
		if value, ok := r.Params.Lookup(o.param); ok && isFreshness(o.header) && operation.ObjectReads.Has(r.Op) {
			w.SetHeader(o.header, value)
		}
	}
}

// responseOverrides lists the query parameters that override a response header.
var responseOverrides = [...]struct{ param, header string }{
	{"response-cache-control", "Cache-Control"},
	{"response-content-disposition", "Content-Disposition"},
	{"response-content-encoding", "Content-Encoding"},
	{"response-content-language", "Content-Language"},
	{"response-content-type", "Content-Type"},
	{"response-expires", "Expires"},
}

// checkResponseOverrides validates the response-* parameters. It rejects control characters, which would allow header
// injection, and anonymous requests, for which a link could turn a public text file into a web page.
func checkResponseOverrides(r *request.Request) error {
	for i := range responseOverrides {
		value, sent := r.Params.Lookup(responseOverrides[i].param)
		if sent && r.IsAnonymous() {
			return s3err.New("InvalidRequest", "The parameter "+responseOverrides[i].param+
				" cannot be used in anonymous requests: sign the URL.")
		}
		if request.HasControlCharacter(value) {
			return s3err.InvalidArgument(responseOverrides[i].param, s3err.Sanitize(value),
				"The value contains a control character.")
		}
	}
	return nil
}
