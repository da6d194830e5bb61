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

// passed are the headers of a visitor's request that the S3 endpoint sees.
var passed = []string{
	"Access-Control-Request-Headers", "Access-Control-Request-Method", "If-Match", "If-Modified-Since",
	"If-None-Match", "If-Range", "If-Unmodified-Since", "Origin", "Range", "Referer", "User-Agent",
}

// request returns the visitor's request as one of S3 for a key, unsigned.
func (v *visit) request(method, key string) *http.Request {
	r := new(http.Request)
	*r = *v.http
	r.Method, r.Host, r.Body, r.ContentLength = method, "", http.NoBody, 0
	r.TransferEncoding, r.Trailer, r.Form, r.PostForm = nil, nil, nil, nil
	r.RequestURI = "/" + v.bucket.Name + website.Path(key)
	r.URL = &url.URL{Path: "/" + v.bucket.Name + "/" + key}
	r.Header = make(http.Header, len(passed))
	for _, name := range passed {
		if values := v.http.Header[name]; len(values) > 0 {
			r.Header[name] = values
		}
	}
	return r
}

// refusal is why there is no page.
type refusal struct {
	Status  int    `xml:"-"` // 0: none
	Code    string `xml:"Code"`
	Message string `xml:"Message"`
	Bucket  string `xml:"BucketName"`
	Wait    string `xml:"-"` // Retry-After
	Range   string `xml:"-"` // Content-Range
}

// absent reports whether the visitor may not see a page, or there is none: S3 tells these apart only to those
// who may list the bucket.
func (r refusal) absent() bool {
	return r.Status == http.StatusNotFound || r.Status == http.StatusForbidden
}

// write answers with a page that says why.
func (r refusal) write(w http.ResponseWriter, method string) {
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
	for name, value := range map[string]string{"Retry-After": r.Wait, "Content-Range": r.Range} {
		if value != "" {
			h[name] = []string{value}
		}
	}
	w.WriteHeader(r.Status)
	if method != http.MethodHead {
		w.Write([]byte(b.String())) // who has gone needs no page
	}
}

// documentMax bounds what is read of the document of an error, in bytes.
const documentMax = 8 << 10

// answer is the http.ResponseWriter of one request to the S3 endpoint. What is found goes to the visitor;
// what is refused is kept, so that something else can be answered.
type answer struct {
	*visit
	hidden   bool        // the visitor sees nothing of it
	status   int         // in place of 200; 0: 200
	vary     bool        // another browser may get the page compressed otherwise
	coding   string      // of an object that is another one compressed; empty: it is none
	original http.Header // that of the other one

	header  http.Header
	refused refusal
	silent  bool // what is written goes nowhere
	text    []byte
}

// found reports whether there was an object.
func (a *answer) found() bool { return a.refused.Status == 0 }

// redirect returns where the object sends its readers; empty: it has content.
func (a *answer) redirect() string { return a.Header().Get("X-Amz-Website-Redirect-Location") }

// Header implements http.ResponseWriter.
func (a *answer) Header() http.Header {
	if a.header == nil {
		a.header = http.Header{}
	}
	return a.header
}

// WriteHeader implements http.ResponseWriter.
func (a *answer) WriteHeader(status int) {
	h := a.Header()
	switch {
	case status < 200:
		a.w.WriteHeader(status)
	case status >= 400:
		a.refused = refusal{Status: status, Code: codes[status], Message: http.StatusText(status),
			Wait: h.Get("Retry-After"), Range: h.Get("Content-Range")}
	case a.hidden:
	case a.redirect() != "" && a.status == 0:
		a.silent = true
		a.leave(website.Redirect{Status: http.StatusMovedPermanently, Location: a.redirect()})
	default:
		a.describe()
		if a.status != 0 {
			status = a.status
		}
		a.w.WriteHeader(status)
	}
}

// describe gives the visitor the headers of the object.
func (a *answer) describe() {
	h := a.Header()
	delete(h, "Content-Security-Policy") // a site has an origin of its own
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

// codes are those of refusals that came without a document, as those of HEAD do.
var codes = map[int]string{http.StatusForbidden: "AccessDenied", http.StatusNotFound: "NoSuchKey",
	http.StatusPreconditionFailed: "PreconditionFailed", http.StatusServiceUnavailable: "ServiceUnavailable",
	http.StatusRequestedRangeNotSatisfiable: "InvalidRange"}

// Write implements http.ResponseWriter.
func (a *answer) Write(p []byte) (int, error) {
	switch {
	case !a.found():
		a.text = append(a.text, p[:min(len(p), documentMax-len(a.text))]...)
		return len(p), nil
	case a.silent:
		return len(p), nil
	}
	return a.w.Write(p)
}

// Unwrap serves http.ResponseController.
func (a *answer) Unwrap() http.ResponseWriter { return a.w }

// reason returns why there was no object, as the document of the error tells it; zero: there was one.
func (a *answer) reason() refusal {
	told := a.refused
	if len(a.text) > 0 && xml.Unmarshal(a.text, &told) == nil {
		return told
	}
	return a.refused
}
