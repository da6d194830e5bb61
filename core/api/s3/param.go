package s3

import (
	"net/url"
	"strings"
)

// queryParam is a decoded query parameter.
type queryParam struct{ name, value string }

// queryParams holds a request's query parameters in their original order.
type queryParams []queryParam

// parseParams splits and decodes a raw query. A parameter without '=' has an empty value, and empty
// parameters are dropped.
func parseParams(raw string) (queryParams, error) {
	if raw == "" {
		return nil, nil
	}
	n := strings.Count(raw, "&") + 1
	if n > paramsMax {
		return nil, newError("InvalidURI", "The request has more than 256 parameters.")
	}
	out := make(queryParams, 0, n)
	for piece := range strings.SplitSeq(raw, "&") {
		if piece == "" {
			continue
		}
		name, value, _ := strings.Cut(piece, "=")
		var p queryParam
		var ok1, ok2 bool
		p.name, ok1 = percentDecode(name, true)
		p.value, ok2 = percentDecode(value, true)
		if !ok1 || !ok2 {
			return nil, newError("InvalidURI", "The query contains a malformed percent escape.")
		}
		out = append(out, p)
	}
	return out, nil
}

// get returns the value of a parameter, or "" if it is absent.
func (p queryParams) get(name string) string {
	value, _ := p.lookup(name)
	return value
}

// lookup returns the value of a parameter and reports whether it is present.
func (p queryParams) lookup(name string) (string, bool) {
	for i := range p {
		if p[i].name == name {
			return p[i].value, true
		}
	}
	return "", false
}

// percentDecode decodes percent escapes; ok is false if an escape is malformed. If query is set, + decodes to
// a space.
func percentDecode(s string, query bool) (out string, ok bool) {
	unescape := url.PathUnescape
	if query {
		unescape = url.QueryUnescape
	}
	out, err := unescape(s)
	return out, err == nil
}

// appendPercentEncoded appends s percent-encoded as for encoding-type=url, which leaves unreserved characters and
// slashes unchanged.
func appendPercentEncoded(dst []byte, s string) []byte {
	const digits = "0123456789ABCDEF"
	for i := range len(s) {
		c := s[i]
		if 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' ||
			c == '-' || c == '.' || c == '_' || c == '~' || c == '/' {
			dst = append(dst, c)
			continue
		}
		dst = append(dst, '%', digits[c>>4], digits[c&15])
	}
	return dst
}
