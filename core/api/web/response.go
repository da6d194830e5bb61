package web

import (
	"cmp"
	"encoding/xml"
	"html"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"granary/core/s3/policy"
	"granary/core/s3/website"
)

// The request headers that are forwarded to the S3 endpoint.
var (
	// policyHeaders can decide whether an object is public, so every request has them.
	policyHeaders = append([]string{"Referer", "User-Agent"}, policy.ProxyHeaders...)
	// selectingHeaders hold the conditions and the range for the requested page.
	selectingHeaders = []string{"If-Match", "If-Modified-Since", "If-None-Match", "If-Range", "If-Unmodified-Since",
		"Range"}
	preflightHeaders = []string{"Access-Control-Request-Headers", "Access-Control-Request-Method", "Origin"}
)

// newS3Request converts the visitor's request to an anonymous S3 request for an object key. Of the visitor's headers,
// it has policyHeaders and the given ones.
func (p *pageRequest) newS3Request(method, key string, headers ...string) *http.Request {
	r := new(http.Request)
	*r = *p.http
	r.Method = method
	r.Host = ""
	r.Body = http.NoBody
	r.ContentLength = 0
	r.TransferEncoding = nil
	r.Trailer = nil
	r.Form = nil
	r.PostForm = nil
	r.RequestURI = "/" + p.name + website.URLPath(key)
	r.URL = &url.URL{Path: "/" + p.name + "/" + key}
	r.Header = http.Header{}
	for _, name := range slices.Concat(policyHeaders, headers) {
		if values := p.http.Header[name]; len(values) > 0 {
			r.Header[name] = values
		}
	}
	return r
}

// pageError describes why a page cannot be served. It can be decoded from an S3 error document.
type pageError struct {
	Status     int    `xml:"-"` // 0 if there is no error
	Code       string `xml:"Code"`
	Message    string `xml:"Message"`
	Bucket     string `xml:"BucketName"`
	RequestID  string `xml:"RequestId"`
	RetryAfter string `xml:"-"` // Retry-After
	Range      string `xml:"-"` // Content-Range
}

// isNotFoundOrDenied reports whether the page is missing or access to it is denied. S3 distinguishes the two
// only for clients that may list the bucket.
func (e pageError) isNotFoundOrDenied() bool {
	return e.Status == http.StatusNotFound || e.Status == http.StatusForbidden
}

// dependsOnRepresentation reports whether the page exists, but does not satisfy a condition or a range.
func (e pageError) dependsOnRepresentation() bool {
	return e.Status == http.StatusPreconditionFailed || e.Status == http.StatusRequestedRangeNotSatisfiable
}

// writeHTML sends the error as a default HTML error page.
func (e pageError) writeHTML(w http.ResponseWriter, method string) {
	title := strconv.Itoa(e.Status) + " " + http.StatusText(e.Status)
	var b strings.Builder
	b.WriteString("<!DOCTYPE html>\n<html lang=\"en\">\n<head><meta charset=\"utf-8\"><title>" + title +
		"</title></head>\n<body>\n<h1>" + title + "</h1>\n<ul>\n")
	lines := [][2]string{{"Code", e.Code}, {"Message", e.Message}, {"Bucket", e.Bucket}, {"RequestId", e.RequestID}}
	for _, line := range lines {
		if line[1] != "" {
			b.WriteString("<li>" + line[0] + ": " + html.EscapeString(line[1]) + "</li>\n")
		}
	}
	b.WriteString("</ul>\n</body>\n</html>\n")

	h := w.Header()
	h["Content-Type"] = []string{"text/html; charset=utf-8"}
	h["Content-Length"] = []string{strconv.Itoa(b.Len())}
	for name, value := range map[string]string{"Retry-After": e.RetryAfter, "Content-Range": e.Range} {
		if value != "" {
			h[name] = []string{value}
		}
	}
	w.WriteHeader(e.Status)
	if method != http.MethodHead {
		w.Write([]byte(b.String())) // an error means that the client has disconnected
	}
}

// errorBodyMax limits the bytes that are buffered of an S3 error document.
const errorBodyMax = 8 << 10

// responseInterceptor is the http.ResponseWriter for one request to the S3 endpoint. It forwards a successful
// response to the visitor, but captures an error so that the handler can send a redirect or error page
// instead.
type responseInterceptor struct {
	*pageRequest
	probe    bool        // the response is only inspected, not forwarded
	status   int         // status to send instead of 200; 0 keeps it
	vary     bool        // the response depends on Accept-Encoding
	coding   string      // content coding of a precompressed variant; empty for the original
	original http.Header // headers of the original, uncompressed object

	header    http.Header
	failure   pageError
	discard   bool // the body is discarded
	errorBody []byte
}

// succeeded reports whether the S3 request succeeded.
func (i *responseInterceptor) succeeded() bool { return i.failure.Status == 0 }

// redirectLocation returns the object's website redirect location, or "" if it has none.
func (i *responseInterceptor) redirectLocation() string {
	return i.Header().Get("X-Amz-Website-Redirect-Location")
}

// Header returns the headers of the S3 response, which are kept apart from the visitor's until they are
// forwarded.
func (i *responseInterceptor) Header() http.Header {
	if i.header == nil {
		i.header = http.Header{}
	}
	return i.header
}

// WriteHeader turns an object's redirect location into a 301 response, captures an error status, and
// otherwise forwards the status and headers to the visitor, unless the request is only a probe.
func (i *responseInterceptor) WriteHeader(status int) {
	h := i.Header()
	switch {
	case status < 200:
		i.w.WriteHeader(status)
	case i.redirectLocation() != "" && i.status == 0 && !i.probe && status < 500:
		// A redirect takes precedence over a failed condition or range (RFC 9110, section 13.2.1).
		i.discard = true
		i.sendRedirect(website.Redirect{Status: http.StatusMovedPermanently, Location: i.redirectLocation()})
	case status >= 400:
		i.failure = pageError{
			Status:     status,
			Code:       codeByStatus[status],
			Message:    http.StatusText(status),
			RetryAfter: h.Get("Retry-After"),
			Range:      h.Get("Content-Range"),
		}
		if i.failure.dependsOnRepresentation() {
			i.setVary()
		}
	case i.probe:
	default:
		i.forwardHeaders(status)
		i.w.WriteHeader(cmp.Or(i.status, status))
	}
}

// forwardHeaders copies the object's headers to the visitor's response. A precompressed variant gets the
// content headers of the original.
func (i *responseInterceptor) forwardHeaders(status int) {
	h := i.Header()
	delete(h, "Content-Security-Policy") // a website has its own origin and needs no sandbox
	delete(h, "Vary")                    // it belongs to the CORS headers, which the visitor's response has already
	if i.coding != "" {
		i.copyFromOriginal("Cache-Control", "Expires")
	}
	if i.coding != "" && status != http.StatusNotModified {
		i.copyFromOriginal("Content-Type", "Content-Language", "Content-Disposition")
		h["Content-Encoding"] = []string{i.coding}
	}

	// These describe the error document, but a client would apply them to the page that it has requested.
	if i.status != 0 {
		for _, name := range []string{"Etag", "Last-Modified", "Accept-Ranges"} {
			delete(h, name)
		}
	}
	maps.Copy(i.w.Header(), h)
	i.setVary()
}

// copyFromOriginal replaces the named headers of a precompressed variant with those of the original.
func (i *responseInterceptor) copyFromOriginal(names ...string) {
	for _, name := range names {
		delete(i.header, name)
		if value, ok := i.original[name]; ok {
			i.header[name] = value
		}
	}
}

// setVary adds Accept-Encoding to the Vary header of the visitor's response if the page has variants. The header
// remains a single line, because nginx before version 1.23 ignores all lines but the last.
func (i *responseInterceptor) setVary() {
	if i.vary {
		h := i.w.Header()
		h.Set("Vary", strings.Join(append(h["Vary"], "Accept-Encoding"), ", "))
	}
}

// codeByStatus supplies the error code for responses without an error document, such as responses to HEAD.
var codeByStatus = map[int]string{
	http.StatusForbidden:                    "AccessDenied",
	http.StatusNotFound:                     "NoSuchKey",
	http.StatusPreconditionFailed:           "PreconditionFailed",
	http.StatusServiceUnavailable:           "ServiceUnavailable",
	http.StatusRequestedRangeNotSatisfiable: "InvalidRange",
}

// Write forwards object data to the visitor. It buffers the start of an error document instead, and discards
// the body after a redirect.
func (i *responseInterceptor) Write(p []byte) (int, error) {
	switch {
	case !i.succeeded():
		i.errorBody = append(i.errorBody, p[:min(len(p), errorBodyMax-len(i.errorBody))]...)
		return len(p), nil
	case i.discard:
		return len(p), nil
	}
	return i.w.Write(p)
}

// Unwrap returns the underlying ResponseWriter, for http.ResponseController.
func (i *responseInterceptor) Unwrap() http.ResponseWriter { return i.w }

// capturedError returns the captured S3 error, with details from its error document. It returns the zero value
// if the request succeeded.
func (i *responseInterceptor) capturedError() pageError {
	parsed := i.failure
	if len(i.errorBody) > 0 && xml.Unmarshal(i.errorBody, &parsed) == nil {
		return parsed
	}
	return i.failure
}
