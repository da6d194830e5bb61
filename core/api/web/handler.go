package web

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"granary/core/api/audit"
	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/core/s3/website"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// Buckets has the operations on buckets.
type Buckets interface {
	// Local finds a bucket for a request without a signature.
	Local(ctx context.Context, name string) (bucket.Bucket, error)
}

// Objects has the operations on objects besides S3.
type Objects interface {
	// List returns a page of a listing.
	List(ctx context.Context, b bucket.BucketID, q object.ListQuery) (object.Page, error)
}

// Config has the parts of a Handler. Those up to S3 must be set.
type Config struct {
	Env     rt.Env
	Buckets Buckets
	Objects Objects
	// S3 answers path-style requests, as package s3 does.
	S3 http.Handler
	// Domains are the parents of buckets' host names, without ports.
	Domains []string
	// Reserved are the operator's host names, under which no bucket is served, nor under Domains themselves.
	// "*.example.org" reserves all names below example.org, unless an equal or longer domain has sites.
	Reserved []string
	// Rates are those of S3. A visit counts as one request, whatever it asks of S3.
	Rates *limit.Rates
	// Audit takes an entry for each visit that asked nothing of S3.
	Audit audit.Sink
}

// Handler serves the web sites of all buckets. Safe for concurrent use.
type Handler struct{ Config }

// New returns a Handler.
func New(c Config) *Handler { return &Handler{c} }

// visit is one request for a page.
type visit struct {
	h      *Handler
	http   *http.Request
	w      http.ResponseWriter
	bucket bucket.Bucket
	site   *website.Site
	key    string // as in the path: that of a folder ends with a slash, or is empty
	status int    // of an answer that is not from S3
	asked  bool   // a request went to S3
}

// ServeHTTP answers one request.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx := limit.Arrived(r)
	v := &visit{h: h, http: r.WithContext(limit.Counted(ctx)), w: w}
	defer v.audit()
	w.Header()["Server"] = []string{"granary"}
	if fast, ok := errors.AsType[*limit.TooFast](h.Rates.Enter(ctx)); ok {
		v.explain(refusal{Status: http.StatusServiceUnavailable, Code: "SlowDown",
			Message: "Too many requests have come from your address.", Wait: strconv.Itoa(fast.RetryAfter())})
		return
	}
	key, err := url.PathUnescape(strings.TrimPrefix(r.URL.EscapedPath(), "/"))
	if err != nil {
		v.explain(refusal{Status: http.StatusBadRequest, Code: "InvalidURI",
			Message: "The URI does not parse."})
		return
	}
	v.key = key
	if refused := v.enter(); refused.Status != 0 {
		v.explain(refused)
		return
	}
	switch r.Method {
	case http.MethodGet, http.MethodHead:
		v.serve()
	case http.MethodOptions:
		v.ask(w, v.request(http.MethodOptions, v.key))
	default:
		w.Header()["Allow"] = []string{"GET, HEAD, OPTIONS"}
		v.explain(refusal{Status: http.StatusMethodNotAllowed, Code: "MethodNotAllowed",
			Message: "A web site is read by GET and HEAD."})
	}
}

// ask makes a request of the S3 endpoint.
func (v *visit) ask(w http.ResponseWriter, r *http.Request) {
	v.asked = true
	v.h.S3.ServeHTTP(w, r)
}

// audit tells of the visit, unless the S3 endpoint has.
func (v *visit) audit() {
	if !v.asked && v.h.Audit != nil {
		v.h.Audit(audit.Entry{API: "web", From: v.http.RemoteAddr, Operation: v.http.Method,
			Bucket: v.h.bucketName(v.http.Host), Object: v.key, Status: v.status,
			Error: v.w.Header().Get("X-Amz-Error-Code")})
	}
}

// ErrNoSite means that no web site is served under a host name. It does not say whether a bucket of that name
// exists, which strangers must not learn.
var ErrNoSite = errors.New("there is no web site of this name")

// Find returns the bucket of a host's site.
//
// Errors: ErrNoSite; *quorum.Error.
func (h *Handler) Find(ctx context.Context, host string) (bucket.Bucket, error) {
	if h.isReserved(host) {
		return bucket.Bucket{}, ErrNoSite
	}
	b, err := h.Buckets.Local(ctx, h.bucketName(host))
	if err == nil && b.Site == nil || errors.Is(err, bucket.ErrNoSuchBucket) ||
		errors.Is(err, bucket.ErrInvalidName) {
		return bucket.Bucket{}, ErrNoSite
	}
	return b, err
}

// isReserved reports whether a host is one of the operator's names.
func (h *Handler) isReserved(host string) bool {
	host = normalizeHost(host)
	matched := 0 // length of the longest domain of sites that the host is in
	for _, domain := range h.Domains {
		if domain = normalizeHost(domain); host == domain {
			return true
		} else if strings.HasSuffix(host, "."+domain) {
			matched = max(matched, len(domain))
		}
	}
	return slices.ContainsFunc(h.Reserved, func(name string) bool {
		if domain, wildcard := strings.CutPrefix(normalizeHost(name), "*."); wildcard {
			return len(domain) > matched && strings.HasSuffix(host, "."+domain)
		}
		return host == normalizeHost(name)
	})
}

// normalizeHost returns a host name in lower case, without a port or a final dot.
func normalizeHost(host string) string {
	return strings.ToLower(strings.TrimSuffix((&url.URL{Host: host}).Hostname(), "."))
}

// enter finds the site that the host names. The zero refusal means that there is one.
func (v *visit) enter() refusal {
	if website.IsValidationKey(v.key) { // before the site's redirects, which an authority would follow
		return refusal{Status: http.StatusNotFound, Code: "NoSuchKey",
			Message: "This path is reserved for the validation of certificates."}
	}
	b, err := v.h.Find(v.http.Context(), v.http.Host)
	name := v.h.bucketName(v.http.Host)
	switch {
	case errors.Is(err, ErrNoSite):
		return refusal{Status: http.StatusNotFound, Code: "NoSuchBucket",
			Message: "There is no web site of this name.", Bucket: name}
	case err != nil:
		v.h.Env.Warn("the bucket of a web site could not be looked up", "bucket", name, "err", err)
		return refusal{Status: http.StatusServiceUnavailable, Code: "ServiceUnavailable",
			Message: "The site cannot be served now: try again.", Wait: "2"}
	}
	v.bucket, v.site = b, b.Site
	return refusal{}
}

// bucketName returns the name of the bucket that a host stands for.
func (h *Handler) bucketName(host string) string {
	host = normalizeHost(host)
	for _, domain := range h.Domains {
		if name, ok := strings.CutSuffix(host, "."+strings.ToLower(domain)); ok {
			return name
		}
	}
	return host
}

// serve answers with a page, a redirect, or an error page.
func (v *visit) serve() {
	if v.redirect(0) {
		return
	}
	document := v.site.Document(v.key)
	refused := v.page(document)
	if refused.Status == 0 {
		return
	}
	if refused.absent() && document == v.key && v.head(v.site.Document(v.key+"/"), false).found() {
		v.leave(website.Redirect{Status: http.StatusFound, Location: website.Path(v.key + "/")})
		return
	}
	if !v.redirect(refused.Status) {
		v.explain(refused)
	}
}

// redirect redirects the client, if a rule of the site matches.
func (v *visit) redirect(status int) bool {
	to, ok := v.site.Redirect(website.Request{Key: v.key, Host: v.http.Host, TLS: v.http.TLS != nil}, status)
	if ok {
		v.leave(to)
	}
	return ok
}

// leave answers with a redirect, which takes the query along.
func (v *visit) leave(to website.Redirect) {
	if v.http.URL.RawQuery != "" && !strings.Contains(to.Location, "?") {
		to.Location += "?" + strings.ReplaceAll(v.http.URL.RawQuery, "#", "%23") // which begins a fragment
	}
	h := v.w.Header()
	h["Location"] = []string{to.Location}
	h["Content-Length"] = []string{"0"}
	v.status = to.Status
	v.w.WriteHeader(to.Status)
}

// explain answers with an error: by the site's document for those that are about what was asked for, else by
// a plain page.
func (v *visit) explain(r refusal) {
	v.w.Header()["X-Amz-Error-Code"] = []string{r.Code}
	v.w.Header()["X-Amz-Error-Message"] = []string{r.Message}
	if r.absent() && v.site != nil && v.site.Error != "" {
		a := &answer{visit: v, status: r.Status}
		request := v.request(v.http.Method, v.site.Error)
		request.Header = http.Header{} // a whole document, without ranges and conditions
		if v.ask(a, request); a.found() {
			return
		}
	}
	v.status = r.Status
	r.write(v.w, v.http.Method)
}
