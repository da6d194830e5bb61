package web

import (
	"encoding/xml"
	"html"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"granary/core/s3/website"
)

// forwardedHeaders lists the request headers that are forwarded to the S3 endpoint.
var forwardedHeaders = []string{
	"Access-Control-Request-Headers", "Access-Control-Request-Method", "If-Match", "If-Modified-Since",
	"If-None-Match", "If-Range", "If-Unmodified-Since", "Origin", "Range", "Referer", "User-Agent",
}

// newS3Request converts the visitor's request to an anonymous S3 request for an object key.
func (v *pageRequest) newS3Request(method, key string) *http.Request {
	r := new(http.Request)
	*r = *v.http
	r.Method, r.Host, r.Body, r.ContentLength = method, "", http.NoBody, 0
	r.TransferEncoding, r.Trailer, r.Form, r.PostForm = nil, nil, nil, nil
	r.RequestURI = "/" + v.bucket.Name + website.URLPath(key)
	r.URL = &url.URL{Path: "/" + v.bucket.Name + "/" + key}
	r.Header = make(http.Header, len(forwardedHeaders))
	for _, name := range forwardedHeaders {
		if values := v.http.Header[name]; len(values) > 0 {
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
	RetryAfter string `xml:"-"` // Retry-After
	Range      string `xml:"-"` // Content-Range
}

// isNotFoundOrDenied reports whether the page is missing or access to it is denied. S3 distinguishes the two
// only for clients that may list the bucket.
func (r pageError) isNotFoundOrDenied() bool {
	return r.Status == http.StatusNotFound || r.Status == http.StatusForbidden
}

// writeHTML sends the error as a default HTML error page.
func (r pageError) writeHTML(w http.ResponseWriter, method string) {
	title := strconv.Itoa(r.Status) + " " + http.StatusText(r.Status)
	var b strings.Builder
	b.WriteString("<!DOCTYPE html>\n<html lang=\"en\">\n<head><meta charset=\"utf-8\"><title>" + title +
		"</title></head>\n<body>\n<h1>" + title + "</h1>\n<ul>\n")
	for _, line := range [][2]string{{"Code", r.Code}, {"Message", r.Message}, {"Bucket", r.Bucket}} {
		if line[1] != "" {
			b.WriteString("<li>" + line[0] + ": " + html.EscapeString(line[1]) + "</li>\n")
		}
	}
	b.WriteString("</ul>\n</body>\n</html>\n")
	h := w.Header()
	h["Content-Type"] = []string{"text/html; charset=utf-8"}
	h["Content-Length"] = []string{strconv.Itoa(b.Len())}
	for name, value := range map[string]string{"Retry-After": r.RetryAfter, "Content-Range": r.Range} {
		if value != "" {
			h[name] = []string{value}
		}
	}
	w.WriteHeader(r.Status)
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
func (a *responseInterceptor) succeeded() bool { return a.failure.Status == 0 }

// redirectLocation returns the object's website redirect location, or "" if it has none.
func (a *responseInterceptor) redirectLocation() string {
	return a.Header().Get("X-Amz-Website-Redirect-Location")
}

// Header returns the headers of the S3 response, which are kept apart from the visitor's until they are
// forwarded.
func (a *responseInterceptor) Header() http.Header {
	if a.header == nil {
		a.header = http.Header{}
	}
	return a.header
}

// WriteHeader captures an error status, turns an object's redirect location into a 301 response, and
// otherwise forwards the status and headers to the visitor, unless the request is only a probe.
func (a *responseInterceptor) WriteHeader(status int) {
	h := a.Header()
	switch {
	case status < 200:
		a.w.WriteHeader(status)
	case status >= 400:
		a.failure = pageError{Status: status, Code: codeByStatus[status], Message: http.StatusText(status),
			RetryAfter: h.Get("Retry-After"), Range: h.Get("Content-Range")}
	case a.probe:
	case a.redirectLocation() != "" && a.status == 0:
		a.discard = true
		a.sendRedirect(website.Redirect{Status: http.StatusMovedPermanently, Location: a.redirectLocation()})
	default:
		a.forwardHeaders()
		if a.status != 0 {
			status = a.status
		}
		a.w.WriteHeader(status)
	}
}

// forwardHeaders copies the object's headers to the visitor's response. A precompressed variant gets the
// content headers of the original.
func (a *responseInterceptor) forwardHeaders() {
	h := a.Header()
	delete(h, "Content-Security-Policy") // a website has its own origin and needs no sandbox
	if a.coding != "" {
		for _, name := range []string{"Content-Type", "Content-Language", "Cache-Control", "Expires"} {
			if value, ok := a.original[name]; ok {
				h[name] = value
			}
		}
		h["Content-Encoding"] = []string{a.coding}
	}
	if a.vary {
		h.Add("Vary", "Accept-Encoding")
	}
	maps.Copy(a.w.Header(), h)
}

// codeByStatus supplies the error code for responses without an error document, such as responses to HEAD.
var codeByStatus = map[int]string{http.StatusForbidden: "AccessDenied", http.StatusNotFound: "NoSuchKey",
	http.StatusPreconditionFailed: "PreconditionFailed", http.StatusServiceUnavailable: "ServiceUnavailable",
	http.StatusRequestedRangeNotSatisfiable: "InvalidRange"}

// Write forwards object data to the visitor. It buffers the start of an error document instead, and discards
// the body after a redirect.
func (a *responseInterceptor) Write(p []byte) (int, error) {
	switch {
	case !a.succeeded():
		a.errorBody = append(a.errorBody, p[:min(len(p), errorBodyMax-len(a.errorBody))]...)
		return len(p), nil
	case a.discard:
		return len(p), nil
	}
	return a.w.Write(p)
}

// Unwrap returns the underlying ResponseWriter, for http.ResponseController.
func (a *responseInterceptor) Unwrap() http.ResponseWriter { return a.w }

// capturedError returns the captured S3 error, with details from its error document. It returns the zero value
// if the request succeeded.
func (a *responseInterceptor) capturedError() pageError {
	parsed := a.failure
	if len(a.errorBody) > 0 && xml.Unmarshal(a.errorBody, &parsed) == nil {
		return parsed
	}
	return a.failure
}
