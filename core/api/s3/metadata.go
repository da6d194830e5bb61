package s3

import (
	"net/http"
	"slices"
	"strings"

	"granary/core/s3/auth"
	"granary/core/s3/website"
	"granary/core/store/object"
)

// storedHeaderNames lists the canonical names of the standard headers that are stored with an object, in
// storage order.
var storedHeaderNames = [...]string{
	"Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language", "Content-Type", "Expires",
	object.HeaderClass,
	redirectHeader,
}

const (
	metaPrefix = "X-Amz-Meta-"
	// redirectHeader holds the URL to which static website hosting redirects requests for the object.
	redirectHeader = "X-Amz-Website-Redirect-Location"
)

// storedHeaders returns the request headers to store with an object: standard headers first, then user
// metadata sorted by name. Repeated values are joined with commas.
func (c *request) storedHeaders() ([]object.Header, error) {
	headers, err := extractStoredHeaders(c.headers)
	return c.withDefaultClass(headers), err
}

// withDefaultClass gives headers that name no storage class that of the bucket. A request for STANDARD counts as
// naming none, because some clients always send it.
func (c *request) withDefaultClass(headers []object.Header) []object.Header {
	if c.bucket.StorageClass == "" || object.StorageClassOf(headers) != object.ClassStandard {
		return headers
	}
	return object.WithStorageClass(headers, c.bucket.StorageClass)
}

func extractStoredHeaders(fields http.Header) ([]object.Header, error) {
	var out []object.Header
	size := 0
	for _, name := range storedHeaderNames {
		value := strings.Join(fields[name], ",")
		if name == "Content-Encoding" && value != "" {
			value = auth.StripChunkedEncoding(value)
		}
		if value == "" || name == object.HeaderClass && value == object.ClassStandard {
			continue
		}
		if name == redirectHeader {
			if err := checkRedirectLocation(value); err != nil {
				return nil, err
			}
		}
		size += len(name) + len(value)
		out = append(out, object.Header{Name: name, Value: value})
	}
	if size > storedHeadersMax {
		return nil, newError("RequestHeaderSectionTooLarge",
			"The headers to be stored with the object are too large.").
			addDetail("MaxSizeAllowed", itoa(storedHeadersMax))
	}
	standard, meta := len(out), 0
	for name, values := range fields { //det:ok sorted below
		if !strings.HasPrefix(name, metaPrefix) {
			continue
		}
		value := strings.Join(values, ",")
		meta += len(name) - len(metaPrefix) + len(value)
		out = append(out, object.Header{Name: strings.ToLower(name), Value: value})
	}
	if meta > object.MetaMax {
		return nil, newError("MetadataTooLarge", "").addDetail("Size", itoa(int64(meta))).
			addDetail("MaxSizeAllowed", itoa(object.MetaMax))
	}
	slices.SortFunc(out[standard:], func(a, b object.Header) int { return strings.Compare(a.Name, b.Name) })
	return out, nil
}

// checkRedirectLocation validates the value of redirectHeader, which may be empty.
func checkRedirectLocation(value string) error {
	if err := website.CheckRedirectLocation(value); err != nil && value != "" {
		return wrapError("InvalidRedirectLocation", toSentence(err.Error()), err)
	}
	return nil
}

// setObjectHeaders sets the response headers that describe an object in GetObject and HeadObject.
func (c *request) setObjectHeaders(info *object.Info) {
	h := c.w.Header()
	h["Content-Type"] = []string{"binary/octet-stream"}
	for i := range info.Headers {
		if info.Headers[i].Name == object.HeaderTagging {
			c.setTagCountHeader(info)
			continue
		}
		if info.Headers[i].Name == object.HeaderACL {
			continue
		}
		// User metadata names are sent in lowercase, as S3 does, because some clients preserve the case.
		h[info.Headers[i].Name] = []string{info.Headers[i].Value}
	}
	c.setRestoreHeader(info)
	c.setValidatorHeaders(info)
	c.setExpirationHeader(info)
	c.setHeader("Accept-Ranges", "bytes")
	c.setHeader("X-Content-Type-Options", "nosniff")
	for i := range responseOverrides {
		if value, ok := c.params.lookup(responseOverrides[i].param); ok {
			c.setHeader(responseOverrides[i].header, value)
		}
	}
	if !isNonScriptableType(h["Content-Type"][0]) {
		c.setHeader("Content-Security-Policy", sandboxPolicy)
	}
}

// sandboxPolicy is a Content-Security-Policy that gives a served page a unique origin. The page then cannot
// access the cookies or storage of the endpoint's host, or other consoles on that host.
const sandboxPolicy = "sandbox allow-downloads allow-forms allow-modals allow-popups " +
	"allow-popups-to-escape-sandbox allow-scripts allow-top-navigation-by-user-activation"

// nonScriptableTypes lists the media types for which browsers do not run scripts in the endpoint's origin. They are
// served without a sandbox, because some browsers do not display a PDF or play a video in one.
var nonScriptableTypes = []string{
	"application/json", "application/octet-stream", "application/pdf", "binary/octet-stream", "text/plain",
	"audio/aac", "audio/flac", "audio/mp4", "audio/mpeg", "audio/ogg", "audio/wav", "audio/webm",
	"image/avif", "image/bmp", "image/gif", "image/jpeg", "image/png", "image/webp", "image/x-icon",
	"video/mp4", "video/mpeg", "video/ogg", "video/quicktime", "video/webm",
}

// isNonScriptableType reports whether a Content-Type is in nonScriptableTypes. A value that contains a comma never is,
// because browsers parse it as a list and use the last type.
func isNonScriptableType(contentType string) bool {
	typ, _, _ := strings.Cut(contentType, ";")
	return !strings.Contains(contentType, ",") &&
		slices.Contains(nonScriptableTypes, strings.ToLower(strings.Trim(typ, " \t")))
}

// setValidatorHeaders sets the ETag and Last-Modified headers, along with the version ID and object lock
// headers.
func (c *request) setValidatorHeaders(info *object.Info) {
	c.setHeader("Etag", quoteETag(info.ETag))
	c.setModifiedHeaders(info.Modified(), info.ExplicitDate != 0)
	c.setVersionHeader(info.VersionName)
	c.setLockHeaders(info)
}

// setFreshnessHeaders sets the Cache-Control and Expires headers of a 304 response, with which a cache renews
// its copy (RFC 9110, section 15.4.5).
func (c *request) setFreshnessHeaders(info *object.Info) {
	isFreshness := func(name string) bool { return name == "Cache-Control" || name == "Expires" }
	for _, h := range info.Headers {
		if isFreshness(h.Name) {
			c.setHeader(h.Name, h.Value)
		}
	}
	for _, o := range responseOverrides {
		if value, ok := c.params.lookup(o.param); ok && isFreshness(o.header) && opsReadObject.has(c.opID) {
			c.setHeader(o.header, value)
		}
	}
}

// responseOverrides lists the query parameters that override a response header.
var responseOverrides = [...]struct{ param, header string }{
	{"response-cache-control", "Cache-Control"},
	{"response-content-disposition", "Content-Disposition"},
	{"response-content-encoding", "Content-Encoding"},
	{"response-content-language", "Content-Language"},
	{"response-content-type", "Content-Type"},
	{"response-expires", "Expires"},
}

// checkResponseOverrides validates the response-* parameters. It rejects control characters, which would allow header
// injection, and anonymous requests, for which a link could turn a public text file into a web page.
func (c *request) checkResponseOverrides() error {
	for i := range responseOverrides {
		value, sent := c.params.lookup(responseOverrides[i].param)
		if sent && c.isAnonymous() {
			return newError("InvalidRequest", "The parameter "+responseOverrides[i].param+
				" cannot be used in anonymous requests: sign the URL.")
		}
		if hasControlCharacter(value) {
			return invalidArgument(responseOverrides[i].param, sanitizeForMessage(value),
				"The value contains a control character.")
		}
	}
	return nil
}
