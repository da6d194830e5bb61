package s3

import (
	"maps"
	"net/http"
	"slices"
	"strings"

	"granary/core/s3/auth"
)

// A header may also arrive as a query parameter, as in a presigned URL, or as a form field. Both are added to
// request.headers, so that the header rules, the bucket policy and the operations treat all three alike.

// transportHeaders lists the headers with a rule that describe the HTTP exchange or its signature, and
// therefore count only as real headers.
var transportHeaders = []string{"Authorization", "Content-Length", "Date", "Expect", "Host", "Origin",
	"Transfer-Encoding"}

// isPresignParam reports whether a query parameter is part of a presigned URL's signature.
func isPresignParam(name string) bool {
	switch name {
	case "X-Amz-Algorithm", "X-Amz-Credential", "X-Amz-Date", "X-Amz-Expires", "X-Amz-SignedHeaders",
		"X-Amz-Signature", "X-Amz-Content-Sha256":
		return true
	}
	return false
}

// headerOfParam returns the canonical name of the header that a query parameter stands for, or "" if it is an
// ordinary parameter. Every x-amz-* parameter is a header, and so is any other name in headerRules if anyName is set.
func headerOfParam(param string, anyName bool) string {
	if isPresignParam(param) {
		return ""
	}
	name := http.CanonicalHeaderKey(param)
	if isAmzName(param) || anyName && headerIndex.exact[name] != nil && !slices.Contains(transportHeaders, name) {
		return name
	}
	return ""
}

// hasStandardHeadersInQuery reports whether parameters such as If-Match stand for headers. They do in writes and
// in presigned reads; other links often carry unrelated parameters. They never do under Signature Version 2,
// which does not sign them and has its own parameter named Expires.
func (c *request) hasStandardHeadersInQuery() bool {
	_, presignedV2 := c.params.lookup("AWSAccessKeyId")
	_, presigned := c.params.lookup("X-Amz-Signature")
	if presignedV2 || strings.HasPrefix(c.http.Header.Get("Authorization"), "AWS ") {
		return false
	}
	return presigned || c.http.Method != http.MethodGet && c.http.Method != http.MethodHead
}

// isAmzName reports whether a name begins with x-amz-, in any case.
func isAmzName(name string) bool { return len(name) >= 6 && strings.EqualFold(name[:6], "x-amz-") }

// hoistHeaderParams moves the query parameters that stand for headers to the request headers. If a header is
// also present, the two must agree, unless it is a standard header such as Content-Type that is only stored:
// browsers add those by themselves, and the header takes precedence.
func (c *request) hoistHeaderParams() error {
	c.headers = c.http.Header
	kept, anyName := 0, c.hasStandardHeadersInQuery()
	for _, p := range c.params {
		name := headerOfParam(p.name, anyName)
		if name == "" {
			c.params[kept] = p
			kept++
			continue
		}
		if err := checkHeaderAlias(p.name, p.value); err != nil {
			return err
		}
		p.value = trimHeaderValue(p.value)
		if sent, ok := c.headers[name]; ok {
			onlyStored := !isAmzName(name) && slices.Contains(storedHeaderNames[:], name)
			if onlyStored || slices.Equal(sent, []string{p.value}) {
				continue
			}
			return invalidArgument(sanitizeForMessage(p.name), sanitizeForMessage(p.value),
				"The value must be sent only once, as a header or as a parameter.")
		}
		if !c.hoisted {
			c.hoisted, c.headers = true, make(http.Header, len(c.http.Header)+len(c.params))
			maps.Copy(c.headers, c.http.Header)
		}
		c.headers[name] = []string{p.value}
	}
	c.params = c.params[:kept]
	return nil
}

// checkHeaderAlias checks that a query parameter or form field could also have been sent as a header. Its value
// may be stored and later returned as one.
func checkHeaderAlias(name, value string) error {
	// CanonicalHeaderKey leaves an invalid name unchanged.
	lower := strings.ToLower(name)
	if http.CanonicalHeaderKey(lower) == lower || hasControlCharacter(value) {
		return invalidArgument(sanitizeForMessage(name), sanitizeForMessage(value),
			"The name stands for a header, but this is not a valid header.")
	}
	return nil
}

// trimHeaderValue removes the whitespace that HTTP removes around the value of a real header. A stored value
// loses it when it is returned, so a policy must not see it either.
func trimHeaderValue(value string) string { return strings.Trim(value, " \t") }

// hasControlCharacter reports whether a value contains a character that HTTP does not allow in a header.
func hasControlCharacter(value string) bool {
	return strings.ContainsFunc(value, func(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f })
}

// bodyRequest returns the request as package auth needs it to verify the body: the real headers, which
// describe its framing, and the digests that were sent as query parameters.
//
// A parameter with the checksum of an empty body is ignored, because AWS SDKs add one to every URL that they
// presign without knowing the content.
func (c *request) bodyRequest() auth.Request {
	r := c.authRequest()
	if !c.hoisted {
		return r
	}
	r.Header = maps.Clone(r.Header)
	if r.Header == nil {
		r.Header = http.Header{}
	}
	if values := c.headers["Content-Md5"]; values != nil {
		r.Header["Content-Md5"] = values
	}
	for a := range auth.Algorithms {
		name := a.HeaderName()
		if values := c.headers[name]; values != nil && r.Header[name] == nil && values[0] != emptyBodyChecksum(a) {
			r.Header[name] = values
		}
	}
	return r
}

// emptyBodyChecksum returns the checksum of zero bytes, in base64.
func emptyBodyChecksum(a auth.Algorithm) string {
	return auth.NewHasher(auth.HasherOptions{SkipMD5: true, Algorithm: a}).Sums().Checksum.String()
}
