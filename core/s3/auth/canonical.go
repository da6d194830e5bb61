package auth

import (
	"slices"
	"strings"
)

const upperHex = "0123456789ABCDEF"

// isUnreserved reports whether c is left unescaped in a canonical URI.
func isUnreserved(c byte) bool {
	return ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') || ('0' <= c && c <= '9') ||
		c == '-' || c == '.' || c == '_' || c == '~'
}

// hexValue returns the value of a hexadecimal digit.
func hexValue(c byte) (byte, bool) {
	switch {
	case '0' <= c && c <= '9':
		return c - '0', true
	case 'a' <= c && c <= 'f':
		return c - 'a' + 10, true
	case 'A' <= c && c <= 'F':
		return c - 'A' + 10, true
	}
	return 0, false
}

// appendEscaped appends c, percent-encoded unless it is unreserved.
func appendEscaped(dst []byte, c byte) []byte {
	if isUnreserved(c) {
		return append(dst, c)
	}
	return append(dst, '%', upperHex[c>>4], upperHex[c&15])
}

// unescapeAt decodes the percent escape at s[i].
func unescapeAt(s string, i int) (byte, bool) {
	if i+2 >= len(s) {
		return 0, false
	}
	hi, ok1 := hexValue(s[i+1])
	lo, ok2 := hexValue(s[i+2])
	return hi<<4 | lo, ok1 && ok2
}

// appendCanonicalURI appends the canonical URI of an S3 path. Each segment is re-escaped canonically, so a client may
// escape different bytes on the wire than in its signature. The path is not normalized: "//", "." and ".."
// are valid in object keys, and an escaped slash remains distinct from a slash.
func appendCanonicalURI(dst []byte, path string) ([]byte, error) {
	if path == "" {
		return append(dst, '/'), nil
	}
	for i := 0; i < len(path); i++ {
		c := path[i]
		switch c {
		case '/':
			dst = append(dst, c)
		case '%':
			b, ok := unescapeAt(path, i)
			if !ok {
				return dst, verifyError(ErrMalformedURI, "path", "escape % as %25")
			}
			dst = appendEscaped(dst, b)
			i += 2
		default:
			dst = appendEscaped(dst, c)
		}
	}
	return dst, nil
}

// appendEscapedPath percent-encodes every reserved byte of path except slashes. Applied to a path as
// received, this is the double escaping that services other than S3 use for the canonical URI.
func appendEscapedPath(dst []byte, path string) []byte {
	if path == "" {
		return append(dst, '/')
	}
	for i := range len(path) {
		if path[i] == '/' {
			dst = append(dst, '/')
			continue
		}
		dst = appendEscaped(dst, path[i])
	}
	return dst
}

// queryParam is a query parameter whose name and value are canonically escaped.
type queryParam struct{ name, value string }

// parseQuery splits a query at '&' and escapes names and values canonically. A parameter without '=' has an
// empty value, empty parameters are dropped, and '+' means a space, as in all S3 clients and servers.
func parseQuery(raw string) ([]queryParam, error) {
	if raw == "" {
		return nil, nil
	}
	n := strings.Count(raw, "&") + 1
	if n > queryParamsMax {
		return nil, verifyError(ErrTooLarge, "query", "send at most 1024 parameters")
	}

	params := make([]queryParam, 0, n)
	for piece := range strings.SplitSeq(raw, "&") {
		if piece == "" {
			continue
		}
		name, value, _ := strings.Cut(piece, "=")
		var p queryParam
		var ok1, ok2 bool
		p.name, ok1 = canonicalComponent(name)
		p.value, ok2 = canonicalComponent(value)
		if !ok1 || !ok2 {
			return nil, verifyError(ErrMalformedURI, "query", "escape % as %25")
		}
		params = append(params, p)
	}
	return params, nil
}

// canonicalComponent canonically re-escapes a query name or value. Input that is already canonical is
// returned without allocating.
func canonicalComponent(s string) (string, bool) {
	i := 0
	for ; i < len(s); i++ {
		if isUnreserved(s[i]) {
			continue
		}
		if s[i] != '%' {
			break
		}
		b, ok := unescapeAt(s, i)
		if !ok {
			return "", false
		}
		if isUnreserved(b) || s[i+1] >= 'a' || s[i+2] >= 'a' {
			break
		}
		i += 2
	}

	if i == len(s) {
		return s, true
	}
	return canonicalComponentSlow(s, i)
}

// canonicalComponentSlow is the slow path of canonicalComponent; s[:from] is already canonical.
func canonicalComponentSlow(s string, from int) (string, bool) {
	out := append(make([]byte, 0, len(s)+16), s[:from]...)
	for i := from; i < len(s); i++ {
		b := s[i]
		switch b {
		case '+':
			b = ' '
		case '%':
			var ok bool
			if b, ok = unescapeAt(s, i); !ok {
				return "", false
			}
			i += 2
		}
		out = appendEscaped(out, b)
	}
	return string(out), true
}

// EscapeQuery canonically escapes a name or value for use in a query string.
func EscapeQuery(s string) string {
	out := make([]byte, 0, len(s)+16)
	for i := range len(s) {
		out = appendEscaped(out, s[i])
	}
	return string(out)
}

// EscapePath canonically escapes an object key or bucket name for use in a path. Slashes are not escaped.
func EscapePath(s string) string {
	if s == "" {
		return ""
	}
	return string(appendEscapedPath(make([]byte, 0, len(s)+16), s))
}

// unescapeComponent decodes a canonically escaped query name or value.
func unescapeComponent(s string) string {
	if strings.IndexByte(s, '%') < 0 {
		return s
	}
	out := make([]byte, 0, len(s))
	for i := 0; i < len(s); i++ {
		if b, ok := unescapeAt(s, i); s[i] == '%' && ok {
			out = append(out, b)
			i += 2
			continue
		}
		out = append(out, s[i])
	}
	return string(out)
}

// compareParams orders parameters by name, then value, bytewise in their escaped form.
func compareParams(a, b queryParam) int {
	if c := strings.Compare(a.name, b.name); c != 0 {
		return c
	}
	return strings.Compare(a.value, b.value)
}

// appendCanonicalQuery sorts params in place and appends the canonical query string, omitting X-Amz-Signature.
func appendCanonicalQuery(dst []byte, params []queryParam) []byte {
	if !slices.IsSortedFunc(params, compareParams) {
		slices.SortFunc(params, compareParams)
	}
	first := true
	for _, p := range params {
		if p.name == "X-Amz-Signature" {
			continue
		}
		if !first {
			dst = append(dst, '&')
		}
		first = false
		dst = append(dst, p.name...)
		dst = append(dst, '=')
		dst = append(dst, p.value...)
	}
	return dst
}

// appendHeaderValue appends a header value with outer whitespace trimmed and each run of whitespace folded to one
// space.
func appendHeaderValue(dst []byte, value string) []byte {
	value = strings.Trim(value, " \t")
	if strings.IndexByte(value, '\t') < 0 && !strings.Contains(value, "  ") {
		return append(dst, value...)
	}

	blank := false
	for i := range len(value) {
		c := value[i]
		if c == ' ' || c == '\t' {
			blank = true
			continue
		}
		if blank {
			dst = append(dst, ' ')
			blank = false
		}
		dst = append(dst, c)
	}
	return dst
}

// appendCanonicalHeaders appends one canonical line for each header in signed, which must be lower-case and sorted.
func appendCanonicalHeaders(dst []byte, r *Request, signed []string) ([]byte, error) {
	var one [1]string
	for _, name := range signed {
		values, ok := r.signedValues(name, &one)
		if !ok {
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
		dst = appendEscapedPath(dst, r.Path)
	} else if dst, err = appendCanonicalURI(dst, r.Path); err != nil {
		return dst, err
	}

	dst = append(dst, '\n')
	dst = appendCanonicalQuery(dst, c.params)
	dst = append(dst, '\n')
	if dst, err = appendCanonicalHeaders(dst, r, c.signedHeaders); err != nil {
		return dst, err
	}

	for i, name := range c.signedHeaders {
		dst = append(dst, "\n;"[min(i, 1)])
		dst = append(dst, name...)
	}
	dst = append(dst, '\n')
	return append(dst, c.payloadHash...), nil
}
