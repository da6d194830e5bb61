package cors

import (
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// Errors returned by Rules.SetPreflightHeaders, for use with errors.Is.
var (
	ErrNotPreflight = errors.New("not a preflight request")
	ErrRefused      = errors.New("no CORS rule of the bucket allows this request")
)

// The CORS request headers that browsers send.
const (
	headerOrigin  = "Origin"
	headerMethod  = "Access-Control-Request-Method"
	headerHeaders = "Access-Control-Request-Headers"
)

// requestedHeadersMax limits the headers that a preflight may request, because each is compared against every
// rule.
const requestedHeadersMax = 100

// HasOrigin reports whether a request has an Origin header, and so may be a cross-origin request.
func HasOrigin(in http.Header) bool { return in.Get(headerOrigin) != "" }

// SetResponseHeaders adds the CORS headers to the response to an actual (non-preflight) request, if a rule
// allows its origin and method. If the bucket has any rules, it also sets Vary: Origin for caches.
func (rs Rules) SetResponseHeaders(out, in http.Header, method string) {
	if len(rs) == 0 {
		return
	}
	out.Set("Vary", headerOrigin)
	if r, origin := rs.findRule(in, method, nil); r != nil {
		r.setHeaders(out, origin)
	}
}

// SetPreflightHeaders sets the response headers for a preflight request, which permit the browser to send the actual
// request.
//
// Errors: ErrNotPreflight; ErrRefused if no rule allows the request. out is unchanged on error.
func (rs Rules) SetPreflightHeaders(out, in http.Header) error {
	method := in.Get(headerMethod)
	if !HasOrigin(in) || method == "" {
		return ErrNotPreflight
	}

	var names []string
	for name := range strings.SplitSeq(strings.Join(in.Values(headerHeaders), ","), ",") {
		name = strings.ToLower(strings.TrimSpace(name))
		if name != "" {
			names = append(names, name)
		}
	}

	if len(names) > requestedHeadersMax {
		return ErrRefused
	}
	r, origin := rs.findRule(in, method, names)
	if r == nil {
		return ErrRefused
	}

	out.Set("Vary", strings.Join([]string{headerOrigin, headerHeaders, headerMethod}, ", "))
	r.setHeaders(out, origin)
	if len(names) > 0 {
		out.Set("Access-Control-Allow-Headers", strings.Join(names, ", "))
	}
	return nil
}

// findRule returns the first rule that matches a request, or nil, and the value for
// Access-Control-Allow-Origin. names are the requested headers, in lower case.
func (rs Rules) findRule(in http.Header, method string, names []string) (r *Rule, origin string) {
	origin = in.Get(headerOrigin)
	if origin == "" {
		return nil, ""
	}
	for i := range rs {
		r := &rs[i]
		at := slices.IndexFunc(r.Origins, func(pattern string) bool { return matchWildcard(pattern, origin) })
		if at < 0 || !slices.Contains(r.Methods, method) || !r.allowsHeaders(names) {
			continue
		}
		if r.Origins[at] == "*" {
			origin = "*"
		}
		return r, origin
	}
	return nil, ""
}

// allowsHeaders reports whether the rule allows all of the named request headers.
func (r *Rule) allowsHeaders(names []string) bool {
	for _, name := range names {
		if !slices.ContainsFunc(r.Headers, func(pattern string) bool {
			return matchWildcard(strings.ToLower(pattern), name)
		}) {
			return false
		}
	}
	return true
}

// setHeaders sets the headers that describe the rule. S3 sends all of them in response to both a preflight and an
// actual request. Like S3, it also allows credentials unless the origin is "*". This grants no access, because
// requests are authenticated by signature.
func (r *Rule) setHeaders(out http.Header, origin string) {
	out.Set("Access-Control-Allow-Origin", origin)
	if origin != "*" {
		out.Set("Access-Control-Allow-Credentials", "true")
	}
	out.Set("Access-Control-Allow-Methods", strings.Join(r.Methods, ", "))
	if len(r.Expose) > 0 {
		out.Set("Access-Control-Expose-Headers", strings.Join(r.Expose, ", "))
	}
	if r.MaxAge != nil {
		out.Set("Access-Control-Max-Age", strconv.Itoa(int(*r.MaxAge)))
	}
}

// matchWildcard reports whether s matches a pattern with at most one *, which stands for any text.
func matchWildcard(pattern, s string) bool {
	before, after, wild := strings.Cut(pattern, "*")
	if !wild {
		return pattern == s
	}
	return len(s) >= len(before)+len(after) && strings.HasPrefix(s, before) && strings.HasSuffix(s, after)
}
