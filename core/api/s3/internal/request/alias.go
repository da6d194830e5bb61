package request

import (
	"maps"
	"net/http"
	"slices"
	"strings"

	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/s3err"
	"granary/core/s3/auth"
)

// A header may also arrive as a query parameter, as in a presigned URL, or as a form field. Both are added to
// Request.Headers, so that the header rules, the bucket policy and the operations treat all three alike.

// transportHeaders lists the headers with a rule that describe the HTTP exchange or its signature, and
// therefore count only as real headers.
var transportHeaders = []string{"Authorization", "Content-Length", "Date", "Expect", "Host", "Origin",
	"Transfer-Encoding"}

// headerOfParam returns the canonical name of the header that a query parameter stands for, or "" if it is an
// ordinary parameter. Every x-amz-* parameter is a header, and so is any other name in operation.HeaderRules if
// anyName is set.
func headerOfParam(param string, anyName bool) string {
	if auth.IsPresignParam(param) {
		return ""
	}
	name := http.CanonicalHeaderKey(param)
	if auth.IsAmzHeader(param) {
		return name
	}
	if anyName && operation.IsKnownHeader(name) && !slices.Contains(transportHeaders, name) {
		return name
	}
	return ""
}

// hasStandardHeadersInQuery reports whether parameters such as If-Match stand for headers. They do in writes and
// in presigned reads; other links often carry unrelated parameters. They never do under Signature Version 2,
// which does not sign them and has its own parameter named Expires.
func (r *Request) hasStandardHeadersInQuery() bool {
	_, presignedV2 := r.Params.Lookup("AWSAccessKeyId")
	_, presigned := r.Params.Lookup("X-Amz-Signature")
	if presignedV2 || strings.HasPrefix(r.HTTP.Header.Get("Authorization"), "AWS ") {
		return false
	}
	isRead := r.HTTP.Method == http.MethodGet || r.HTTP.Method == http.MethodHead
	return presigned || !isRead
}

// hoistHeaderParams moves the query parameters that stand for headers to the request headers. If a header is
// also present, the two must agree, unless it is a standard header such as Content-Type that is only stored:
// browsers add those by themselves, and the header takes precedence.
func (r *Request) hoistHeaderParams() error {
	r.Headers = r.HTTP.Header

	// The remaining parameters are compacted in place. The real headers are copied before the first change,
	// because the signature covers them as they were sent.
	kept, anyName := 0, r.hasStandardHeadersInQuery()
	for _, p := range r.Params {
		name := headerOfParam(p.Name, anyName)
		if name == "" {
			r.Params[kept] = p
			kept++
			continue
		}
		if err := checkHeaderAlias(p.Name, p.Value); err != nil {
			return err
		}
		p.Value = trimHeaderValue(p.Value)
		if sent, ok := r.Headers[name]; ok {
			onlyStored := !auth.IsAmzHeader(name) && slices.Contains(storedHeaderNames[:], name)
			if onlyStored || slices.Equal(sent, []string{p.Value}) {
				continue
			}
			return s3err.InvalidArgument(s3err.Sanitize(p.Name), s3err.Sanitize(p.Value),
				"The value must be sent only once, as a header or as a parameter.")
		}
		if !r.hoisted {
			r.hoisted, r.Headers = true, make(http.Header, len(r.HTTP.Header)+len(r.Params))
			maps.Copy(r.Headers, r.HTTP.Header)
		}
		r.Headers[name] = []string{p.Value}
	}

	r.Params = r.Params[:kept]
	return nil
}

// checkHeaderAlias checks that a query parameter or form field could also have been sent as a header. Its value
// may be stored and later returned as one.
func checkHeaderAlias(name, value string) error {
	// CanonicalHeaderKey leaves an invalid name unchanged.
	lower := strings.ToLower(name)
	if http.CanonicalHeaderKey(lower) == lower || HasControlCharacter(value) {
		return s3err.InvalidArgument(s3err.Sanitize(name), s3err.Sanitize(value),
			"The name stands for a header, but this is not a valid header.")
	}
	return nil
}

// trimHeaderValue removes the whitespace that HTTP removes around the value of a real header. A stored value
// loses it when it is returned, so a policy must not see it either.
func trimHeaderValue(value string) string { return strings.Trim(value, " \t") }

// HasControlCharacter reports whether a value contains a character that HTTP does not allow in a header.
func HasControlCharacter(value string) bool {
	return strings.ContainsFunc(value, func(r rune) bool { return (r < ' ' && r != '\t') || r == 0x7f })
}

// bodyRequest returns the request as package auth needs it to verify the body: the real headers, which
// describe its framing, and the digests that were sent as query parameters.
//
// A parameter with the checksum of an empty body is ignored, because AWS SDKs add one to every URL that they
// presign without knowing the content.
func (r *Request) bodyRequest() auth.Request {
	parts := r.SignedParts()
	if !r.hoisted {
		return parts
	}

	parts.Header = maps.Clone(parts.Header)
	if parts.Header == nil {
		parts.Header = http.Header{}
	}
	if values := r.Headers["Content-Md5"]; values != nil {
		parts.Header["Content-Md5"] = values
	}

	for a := range auth.Algorithms {
		name := a.HeaderName()
		if values := r.Headers[name]; values != nil && parts.Header[name] == nil && values[0] != emptyBodyChecksum(a) {
			parts.Header[name] = values
		}
	}
	return parts
}

// emptyBodyChecksum returns the checksum of zero bytes, in base64.
func emptyBodyChecksum(a auth.Algorithm) string {
	return auth.NewHasher(auth.HasherOptions{SkipMD5: true, Algorithm: a}).Sums().Checksum.String()
}
