package web

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"granary/core/api/audit"
	"granary/core/api/redact"
	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/core/s3/cors"
	"granary/core/s3/website"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/table"
)

// Buckets looks up the buckets of websites.
type Buckets interface {
	// ResolveLocal looks up a bucket in this node's local state, for an anonymous request.
	ResolveLocal(ctx context.Context, name string) (bucket.Bucket, error)
	// AdmitOfflineRead returns nil unless this node is cut off and serves the bucket from its own copy.
	AdmitOfflineRead(ctx context.Context, name string) *bucket.OfflineRead
}

// Objects lists objects directly, bypassing S3, to find precompressed variants.
type Objects interface {
	// List returns one page of an object listing.
	List(ctx context.Context, b bucket.BucketID, q object.ListQuery) (object.ListPage, error)
}

// S3 serves path-style S3 requests. The Handler of package s3 implements it.
type S3 interface {
	// ServeSubrequest serves r, as an offline read if offline is not nil.
	ServeSubrequest(w http.ResponseWriter, r *http.Request, offline *bucket.OfflineRead)
}

// Config holds the dependencies and settings of a Handler. Env, Buckets, Objects and S3 are required.
type Config struct {
	Env     rt.Env
	Buckets Buckets
	// Objects returns the objects as read with the given options.
	Objects func(table.ReadOptions) Objects
	S3      S3
	// Domains lists the base domains, without ports, under which each bucket has a host name.
	Domains []string
	// Reserved lists the operator's host names. No bucket is served under them, or under the Domains
	// themselves. "*.example.org" reserves all names below example.org, except those under an equal or longer
	// entry in Domains.
	Reserved []string
	// DefaultCORS applies to buckets that have no CORS rules.
	DefaultCORS cors.Rules
	// Rates is the rate limiter shared with S3. A page request counts once, however many S3 requests it
	// causes.
	Rates *limit.ClientRateLimiter
	// Audit receives an entry for each page request that caused no S3 request.
	Audit audit.Sink
	// CheckRestored, if not nil, fails while the cluster is being restored, when a website may not exist yet.
	CheckRestored func() error
}

// Handler serves the static websites of all buckets. It is safe for concurrent use.
type Handler struct{ Config }

// New returns a Handler.
func New(c Config) *Handler { return &Handler{c} }

// pageRequest holds the state of one browser request for a page.
type pageRequest struct {
	h         *Handler
	http      *http.Request
	w         http.ResponseWriter
	bucket    bucket.Bucket
	name      string // under which the bucket was found, and an offline read admitted; possibly an alias
	site      *website.Config
	key       string // key from the URL path; empty or ending in a slash for a directory
	status    int    // status of a response that did not come from S3
	forwarded bool   // at least one request was sent to S3

	offline *bucket.OfflineRead // if not nil, the whole page is served offline
}

// ServeHTTP handles one website request.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, err := h.Rates.AdmitByAddress(limit.ContextForRequest(r))
	v := &pageRequest{h: h, http: r.WithContext(ctx), w: w}
	defer v.auditRequest()
	w.Header()["Server"] = []string{"granary"}

	if err != nil {
		v.sendSlowDown(err)
		return
	}

	key, err := url.PathUnescape(strings.TrimPrefix(r.URL.EscapedPath(), "/"))
	if err != nil {
		v.sendErrorPage(pageError{
			Status:  http.StatusBadRequest,
			Code:    "InvalidURI",
			Message: "The URI could not be parsed.",
		})
		return
	}
	v.key = key
	if failure := v.resolveWebsite(); failure.Status != 0 {
		v.sendErrorPage(failure)
		return
	}

	switch r.Method {
	case http.MethodGet, http.MethodHead:
		v.serve()
	case http.MethodOptions:
		v.callS3(w, v.newS3Request(http.MethodOptions, v.key, preflightHeaders...))
	default:
		w.Header()["Allow"] = []string{"GET, HEAD, OPTIONS"}
		v.sendErrorPage(pageError{
			Status:  http.StatusMethodNotAllowed,
			Code:    "MethodNotAllowed",
			Message: "A website supports only GET and HEAD requests.",
		})
	}
}

// sendSlowDown responds to a request that the rate limiter has not admitted.
func (p *pageRequest) sendSlowDown(err error) {
	failure := pageError{
		Status:  http.StatusServiceUnavailable,
		Code:    "SlowDown",
		Message: "Too many requests from your address.",
	}
	if exceeded, ok := errors.AsType[*limit.RateError](err); ok {
		failure.RetryAfter = strconv.Itoa(exceeded.RetryAfter())
	}
	if cors.HasOrigin(p.http.Header) {
		p.resolveWebsite() // only for the CORS headers, without which a script cannot see the status
	}
	p.sendErrorPage(failure)
}

// callS3 sends a request to the S3 endpoint.
func (p *pageRequest) callS3(w http.ResponseWriter, r *http.Request) {
	p.forwarded = true
	p.h.S3.ServeSubrequest(w, r, p.offline)
}

// auditRequest writes an audit log entry for the request, unless the S3 endpoint has already written one.
func (p *pageRequest) auditRequest() {
	if !p.forwarded && p.h.Audit != nil {
		p.h.Audit(audit.Entry{
			API:       "web",
			From:      p.http.RemoteAddr,
			Operation: p.http.Method,
			Bucket:    cmp.Or(p.bucket.Name, p.h.bucketNameForHost(p.http.Host)),
			Object:    p.key,
			Status:    p.status,
			Error:     p.w.Header().Get("X-Amz-Error-Code"),
		})
	}
}

// ErrNoWebsite is returned if no website is served under a host name. It deliberately does not reveal whether
// a bucket of that name exists.
var ErrNoWebsite = errors.New("no website is hosted under this name")

// BucketForHost returns the bucket whose website is served under a host name.
//
// Errors: ErrNoWebsite; *quorum.Error.
func (h *Handler) BucketForHost(ctx context.Context, host string) (bucket.Bucket, error) {
	return h.findWebsiteBucket(ctx, host, h.Buckets.ResolveLocal)
}

func (h *Handler) findWebsiteBucket(ctx context.Context, host string,
	byName func(context.Context, string) (bucket.Bucket, error)) (bucket.Bucket, error) {
	if h.isReservedHost(host) {
		return bucket.Bucket{}, ErrNoWebsite
	}
	b, err := byName(ctx, h.bucketNameForHost(host))
	isMissing := errors.Is(err, bucket.ErrNoSuchBucket) || errors.Is(err, bucket.ErrInvalidName)
	hasNoWebsite := err == nil && b.Website == nil
	if isMissing || hasNoWebsite {
		return bucket.Bucket{}, ErrNoWebsite
	}
	return b, err
}

// isReservedHost reports whether a host is one of the operator's names, under which no bucket is served.
func (h *Handler) isReservedHost(host string) bool {
	host = normalizeHost(host)
	matched := 0 // length of the longest website domain that contains the host
	for _, domain := range h.Domains {
		domain = normalizeHost(domain)
		if host == domain {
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

// resolveWebsite looks up the bucket and website configuration for the request's host, and sets the CORS headers,
// which every response of a website needs. It returns the zero pageError on success.
func (p *pageRequest) resolveWebsite() pageError {
	if website.IsDomainValidationKey(p.key) { // check before redirect rules, which a certificate authority would follow
		return pageError{
			Status:  http.StatusNotFound,
			Code:    "NoSuchKey",
			Message: "This path is reserved for certificate validation.",
		}
	}

	if p.h.CheckRestored != nil && p.h.CheckRestored() != nil {
		return pageError{
			Status:     http.StatusServiceUnavailable,
			Code:       "ServiceUnavailable",
			Message:    "The website is being restored from a backup: try again later.",
			RetryAfter: "60",
		}
	}

	name := p.h.bucketNameForHost(p.http.Host)
	ctx, byName := p.http.Context(), p.h.Buckets.ResolveLocal
	p.offline = p.h.Buckets.AdmitOfflineRead(ctx, name)
	if p.offline != nil {
		byName = p.offline.ResolveLocal
		// Redirects and error pages, which do not come from S3, are marked too.
		p.w.Header()["X-Granary-Offline"] = []string{strconv.Itoa(int(p.offline.Age() / time.Second))}
	}

	b, err := p.h.findWebsiteBucket(ctx, p.http.Host, byName)
	switch {
	case errors.Is(err, ErrNoWebsite):
		return pageError{
			Status:  http.StatusNotFound,
			Code:    "NoSuchBucket",
			Message: "No website is hosted under this name.",
			Bucket:  name,
		}
	case err != nil:
		remark := redact.Log(p.h.Env, "website bucket lookup failed", "bucket", name, "err", err)
		return pageError{
			Status:     http.StatusServiceUnavailable,
			Code:       "ServiceUnavailable",
			Message:    "The website is temporarily unavailable: try again." + remark,
			RetryAfter: "2",
		}
	}
	p.bucket, p.site = b, b.Website
	p.name = name
	if p.http.Method != http.MethodOptions { // the S3 endpoint answers preflight requests
		b.CORS.Or(p.h.DefaultCORS).SetResponseHeaders(p.w.Header(), p.http.Header, p.http.Method)
	}
	return pageError{}
}

// bucketNameForHost returns the name of the bucket that a host name refers to.
func (h *Handler) bucketNameForHost(host string) string {
	host = normalizeHost(host)
	for _, domain := range h.Domains {
		if name, ok := strings.CutSuffix(host, "."+strings.ToLower(domain)); ok {
			return name
		}
	}
	return host
}

// serve responds with a page, a redirect or an error page.
func (p *pageRequest) serve() {
	if p.applyRedirectRules(0) {
		return
	}
	document := p.site.ObjectKey(p.key)
	failure := p.serveObject(document)
	if failure.isNotFoundOrDenied() && document == p.key {
		if p.headObject(p.site.ObjectKey(p.key + "/")).succeeded() {
			p.sendRedirect(website.Redirect{Status: http.StatusFound, Location: website.URLPath(p.key + "/")})
			return
		}
		// Site builders link to pages without the extension.
		page := p.serveObject(p.key + ".html")
		if !page.isNotFoundOrDenied() && page.Status != http.StatusBadRequest { // the key may have become too long
			failure = page
		}
	}
	if failure.Status != 0 && !p.applyRedirectRules(failure.Status) {
		p.sendErrorPage(failure)
	}
}

// applyRedirectRules sends a redirect if one of the website's rules matches, and reports whether it did.
// status is the error status, or 0 before the object is fetched.
func (p *pageRequest) applyRedirectRules(status int) bool {
	to, ok := p.site.FindRedirect(website.Request{Key: p.key, Host: p.http.Host, TLS: p.http.TLS != nil}, status)
	if ok {
		p.sendRedirect(to)
	}
	return ok
}

// sendRedirect responds with a redirect. It preserves the query unless the location has its own.
func (p *pageRequest) sendRedirect(to website.Redirect) {
	if p.http.URL.RawQuery != "" && !strings.Contains(to.Location, "?") {
		to.Location += "?" + strings.ReplaceAll(p.http.URL.RawQuery, "#", "%23") // a literal # would start a fragment
	}
	h := p.w.Header()
	h["Location"] = []string{to.Location}
	h["Content-Length"] = []string{"0"}
	p.status = to.Status
	p.w.WriteHeader(to.Status)
}

// sendErrorPage responds with the website's error document for 403 and 404 errors, if one is configured, and
// otherwise with a default page.
func (p *pageRequest) sendErrorPage(r pageError) {
	p.w.Header()["X-Amz-Error-Code"] = []string{r.Code}
	p.w.Header()["X-Amz-Error-Message"] = []string{r.Message}
	if r.isNotFoundOrDenied() && p.site != nil && p.site.Error != "" {
		a := &responseInterceptor{pageRequest: p, status: r.Status}
		p.callS3(a, p.newS3Request(p.http.Method, p.site.Error))
		if a.succeeded() {
			return
		}
	}
	p.status = r.Status
	r.writeHTML(p.w, p.http.Method)
}
