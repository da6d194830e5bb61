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
func (p *pageRequest) newS3Request(method, key string) *http.Request {
	r := new(http.Request)
	*r = *p.http
	r.Method, r.Host, r.Body, r.ContentLength = method, "", http.NoBody, 0
	r.TransferEncoding, r.Trailer, r.Form, r.PostForm = nil, nil, nil, nil
	r.RequestURI = "/" + p.bucket.Name + website.URLPath(key)
	r.URL = &url.URL{Path: "/" + p.bucket.Name + "/" + key}
	r.Header = make(http.Header, len(forwardedHeaders))
	for _, name := range forwardedHeaders {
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
	RetryAfter string `xml:"-"` // Retry-After
	Range      string `xml:"-"` // Content-Range
}

// isNotFoundOrDenied reports whether the page is missing or access to it is denied. S3 distinguishes the two
// only for clients that may list the bucket.
func (e pageError) isNotFoundOrDenied() bool {
	return e.Status == http.StatusNotFound || e.Status == http.StatusForbidden
}

// writeHTML sends the error as a default HTML error page.
func (e pageError) writeHTML(w http.ResponseWriter, method string) {
	title := strconv.Itoa(e.Status) + " " + http.StatusText(e.Status)
	var b strings.Builder
	b.WriteString("<!DOCTYPE html>\n<html lang=\"en\">\n<head><meta charset=\"utf-8\"><title>" + title +
		"</title></head>\n<body>\n<h1>" + title + "</h1>\n<ul>\n")
	for _, line := range [][2]string{{"Code", e.Code}, {"Message", e.Message}, {"Bucket", e.Bucket}} {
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

// WriteHeader captures an error status, turns an object's redirect location into a 301 response, and
// otherwise forwards the status and headers to the visitor, unless the request is only a probe.
func (i *responseInterceptor) WriteHeader(status int) {
	h := i.Header()
	switch {
	case status < 200:
		i.w.WriteHeader(status)
	case status >= 400:
		i.failure = pageError{Status: status, Code: codeByStatus[status], Message: http.StatusText(status),
			RetryAfter: h.Get("Retry-After"), Range: h.Get("Content-Range")}
	case i.probe:
	case i.redirectLocation() != "" && i.status == 0:
		i.discard = true
		i.sendRedirect(website.Redirect{Status: http.StatusMovedPermanently, Location: i.redirectLocation()})
	default:
		i.forwardHeaders()
		if i.status != 0 {
			status = i.status
		}
		i.w.WriteHeader(status)
	}
}

// forwardHeaders copies the object's headers to the visitor's response. A precompressed variant gets the
// content headers of the original.
func (i *responseInterceptor) forwardHeaders() {
	h := i.Header()
	delete(h, "Content-Security-Policy") // a website has its own origin and needs no sandbox
	if i.coding != "" {
		for _, name := range []string{"Content-Type", "Content-Language", "Cache-Control", "Expires"} {
			if value, ok := i.original[name]; ok {
				h[name] = value
			}
		}
		h["Content-Encoding"] = []string{i.coding}
	}
	if i.vary {
		h.Add("Vary", "Accept-Encoding")
	}
	maps.Copy(i.w.Header(), h)
}

// codeByStatus supplies the error code for responses without an error document, such as responses to HEAD.
var codeByStatus = map[int]string{http.StatusForbidden: "AccessDenied", http.StatusNotFound: "NoSuchKey",
	http.StatusPreconditionFailed: "PreconditionFailed", http.StatusServiceUnavailable: "ServiceUnavailable",
	http.StatusRequestedRangeNotSatisfiable: "InvalidRange"}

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
