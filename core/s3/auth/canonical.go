package auth

import (
	"cmp"
	"net/url"
	"slices"
	"strings"
)

// appendCanonicalURI appends the canonical URI of an S3 path. Each segment is re-escaped canonically, so a client may
// escape different bytes on the wire than in its signature. The path is not normalized: "//", "." and ".."
// are valid in object keys, and an escaped slash remains distinct from a slash.
func appendCanonicalURI(dst []byte, path string) ([]byte, error) {
	for segment := range strings.SplitSeq(cmp.Or(path, "/"), "/") {
		name, err := url.PathUnescape(segment)
		if err != nil {
			return dst, verifyError(ErrMalformedURI, "path", "escape % as %25")
		}
		dst = append(append(dst, EscapeQuery(name)...), '/')
	}
	return dst[:len(dst)-1], nil
}

// AppendEscapedPath percent-encodes every byte of path except unreserved characters and slashes. Applied to a path as
// received, this is the double escaping that services other than S3 use for the canonical URI.
func AppendEscapedPath(dst []byte, path string) []byte {
	const digits = "0123456789ABCDEF"
	for i := range len(path) {
		c := path[i]
		if ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') || ('0' <= c && c <= '9') ||
			c == '-' || c == '.' || c == '_' || c == '~' || c == '/' {
			dst = append(dst, c)
			continue
		}
		dst = append(dst, '%', digits[c>>4], digits[c&15])
	}
	return dst
}

// queryParam is a query parameter whose name and value are canonically escaped.
type queryParam struct{ name, value string }

// SplitQuery calls add with the decoded name and value of each parameter in turn, and reports whether all escapes are
// well-formed. A parameter without '=' has an empty value, empty parameters are dropped, and '+' means a space, as in
// all S3 clients and servers.
func SplitQuery(raw string, add func(name, value string)) bool {
	for piece := range strings.SplitSeq(raw, "&") {
		if piece == "" {
			continue
		}
		name, value, _ := strings.Cut(piece, "=")
		name, nameErr := url.QueryUnescape(name)
		value, valueErr := url.QueryUnescape(value)
		if nameErr != nil || valueErr != nil {
			return false
		}
		add(name, value)
	}
	return true
}

// parseQuery splits a query like SplitQuery, and escapes names and values canonically.
func parseQuery(raw string) (params []queryParam, err error) {
	if strings.Count(raw, "&") >= queryParamsMax {
		return nil, verifyError(ErrTooLarge, "query", "send at most 1024 parameters")
	}
	add := func(name, value string) { params = append(params, queryParam{EscapeQuery(name), EscapeQuery(value)}) }
	if !SplitQuery(raw, add) {
		return nil, verifyError(ErrMalformedURI, "query", "escape % as %25")
	}
	return params, nil
}

// EscapeQuery canonically escapes a name or value for use in a query string.
func EscapeQuery(s string) string { return strings.ReplaceAll(url.QueryEscape(s), "+", "%20") }

// EscapePath canonically escapes an object key or bucket name for use in a path. Slashes are not escaped.
func EscapePath(s string) string { return string(AppendEscapedPath(make([]byte, 0, len(s)+16), s)) }

// unescapeComponent decodes a canonically escaped query name or value.
func unescapeComponent(s string) string {
	decoded, _ := url.QueryUnescape(s) // the canonical form has no malformed escapes
	return decoded
}

// compareParams orders parameters by name, then value, bytewise in their escaped form.
func compareParams(a, b queryParam) int {
	return cmp.Or(strings.Compare(a.name, b.name), strings.Compare(a.value, b.value))
}

// appendCanonicalQuery sorts params in place and appends the canonical query string, omitting X-Amz-Signature.
func appendCanonicalQuery(dst []byte, params []queryParam) []byte {
	slices.SortFunc(params, compareParams)
	separator := ""
	for _, p := range params {
		if p.name != "X-Amz-Signature" {
			dst = append(dst, separator+p.name+"="+p.value...)
			separator = "&"
		}
	}
	return dst
}

// appendHeaderValue appends a header value with outer whitespace trimmed and each run of whitespace folded to one
// space.
func appendHeaderValue(dst []byte, value string) []byte {
	words := strings.FieldsFunc(value, func(r rune) bool { return r == ' ' || r == '\t' })
	return append(dst, strings.Join(words, " ")...)
}

// appendCanonicalHeaders appends one canonical line for each header in signed, which must be lower-case and sorted.
func appendCanonicalHeaders(dst []byte, r *Request, signed []string) ([]byte, error) {
	for _, name := range signed {
		values := r.signedValues(name)
		if len(values) == 0 {
			return dst, verifyError(ErrSignature, "signed header "+name+" is not in the request",
				"send every header listed in SignedHeaders; if you did, a proxy has probably removed it")
		}
		dst = append(dst, name...)
		for i, v := range values {
			dst = append(dst, ":,"[min(i, 1)])
			dst = appendHeaderValue(dst, v)
		}
		dst = append(dst, '\n')
	}
	return dst, nil
}

// appendCanonicalRequest appends the SigV4 canonical request: method, path, query, headers, signed header names and
// payload hash.
func appendCanonicalRequest(dst []byte, r *Request, c *authClaim, pathTwice bool) ([]byte, error) {
	dst = append(dst, r.Method...)
	dst = append(dst, '\n')
	var err error
	if pathTwice {
		dst = AppendEscapedPath(dst, cmp.Or(r.Path, "/"))
	} else if dst, err = appendCanonicalURI(dst, r.Path); err != nil {
		return dst, err
	}

	dst = append(dst, '\n')
	dst = appendCanonicalQuery(dst, c.params)
	dst = append(dst, '\n')
	if dst, err = appendCanonicalHeaders(dst, r, c.signedHeaders); err != nil {
		return dst, err
	}

	return append(dst, "\n"+strings.Join(c.signedHeaders, ";")+"\n"+c.payloadHash...), nil
}
