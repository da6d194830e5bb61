package s3

import (
	"net/http"
	"slices"
	"strings"

	"granary/core/s3/auth"
	"granary/core/s3/website"
	"granary/core/store/object"
)

// keptHeaders are the standard headers that are stored with an object, by their canonical names, in order.
var keptHeaders = [...]string{
	"Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language", "Content-Type", "Expires",
	object.HeaderClass,
	redirectHeader,
}

const (
	metaPrefix = "X-Amz-Meta-"
	// redirectHeader has the URL to which the bucket's web site redirects requests for the object.
	redirectHeader = "X-Amz-Website-Redirect-Location"
)

// storedHeaders returns the headers to store with an object: standard ones, then metadata by name. Repeated
// values are joined with commas.
func (c *call) storedHeaders() ([]object.Header, error) { return keptOf(c.fields) }

func keptOf(fields http.Header) ([]object.Header, error) {
	var out []object.Header
	size := 0
	for _, name := range keptHeaders {
		value := strings.Join(fields[name], ",")
		if name == "Content-Encoding" && value != "" {
			value = auth.StripChunked(value)
		}
		if value == "" || name == object.HeaderClass && value == object.Standard {
			continue
		}
		if name == redirectHeader {
			if err := website.CheckLocation(value); err != nil {
				return nil, refuseCause("InvalidRedirectLocation", sentence(err.Error()), err)
			}
		}
		size += len(name) + len(value)
		out = append(out, object.Header{Name: name, Value: value})
	}
	if size > keptMax {
		return nil, refuse("RequestHeaderSectionTooLarge",
			"The headers that are kept with an object are too large.").
			with("MaxSizeAllowed", itoa(keptMax))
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
		return nil, refuse("MetadataTooLarge", "").with("Size", itoa(int64(meta))).
			with("MaxSizeAllowed", itoa(object.MetaMax))
	}
	slices.SortFunc(out[standard:], func(a, b object.Header) int { return strings.Compare(a.Name, b.Name) })
	return out, nil
}

// objectHeaders sets the headers that describe an object in answers to GetObject and HeadObject.
func (c *call) objectHeaders(info *object.Info) {
	h := c.w.Header()
	h["Content-Type"] = []string{"binary/octet-stream"}
	for i := range info.Headers {
		if info.Headers[i].Name == object.HeaderTagging {
			c.countTags(info)
			continue
		}
		// Metadata goes out in lower case, as S3 sends it: some clients keep the case.
		h[info.Headers[i].Name] = []string{info.Headers[i].Value}
	}
	if class := object.ClassOf(info.Headers); class == "GLACIER" || class == "DEEP_ARCHIVE" {
		c.set("X-Amz-Restore", `ongoing-request="false"`) // else clients do not try to read it
	}
	c.validators(info)
	c.expiration(info)
	c.set("Accept-Ranges", "bytes")
	c.set("X-Content-Type-Options", "nosniff")
	for i := range overrides {
		if value, ok := c.params.lookup(overrides[i].param); ok {
			c.set(overrides[i].header, value)
		}
	}
	if !isHarmlessType(h["Content-Type"][0]) {
		c.set("Content-Security-Policy", sandbox)
	}
}

// sandbox lets a page run in an origin of its own: it reaches neither cookies nor stored data of this
// endpoint's host, nor other consoles there.
const sandbox = "sandbox allow-downloads allow-forms allow-modals allow-popups " +
	"allow-popups-to-escape-sandbox allow-scripts allow-top-navigation-by-user-activation"

// harmlessTypes are the media types in which browsers run no scripts of the endpoint's origin. They are
// served without a sandbox, because some browsers would not display a PDF or play a video in one.
var harmlessTypes = []string{
	"application/json", "application/octet-stream", "application/pdf", "binary/octet-stream", "text/plain",
	"audio/aac", "audio/flac", "audio/mp4", "audio/mpeg", "audio/ogg", "audio/wav", "audio/webm",
	"image/avif", "image/bmp", "image/gif", "image/jpeg", "image/png", "image/webp", "image/x-icon",
	"video/mp4", "video/mpeg", "video/ogg", "video/quicktime", "video/webm",
}

// isHarmlessType reports whether a Content-Type is one of harmlessTypes. A value with a comma is not, because
// browsers read it as a list and use the last type.
func isHarmlessType(contentType string) bool {
	typ, _, _ := strings.Cut(contentType, ";")
	return !strings.Contains(contentType, ",") &&
		slices.Contains(harmlessTypes, strings.ToLower(strings.Trim(typ, " \t")))
}

// validators sets the headers for caches: ETag and time.
func (c *call) validators(info *object.Info) {
	c.set("Etag", quoted(info.ETag))
	c.set("Last-Modified", httpTime(info.Modified()))
	c.tellVersion(info.VersionName)
	c.tellLock(info)
}

// overrides are the parameters that replace a header of the answer.
var overrides = [...]struct{ param, header string }{
	{"response-cache-control", "Cache-Control"},
	{"response-content-disposition", "Content-Disposition"},
	{"response-content-encoding", "Content-Encoding"},
	{"response-content-language", "Content-Language"},
	{"response-content-type", "Content-Type"},
	{"response-expires", "Expires"},
}

// checkOverrides refuses values that would break out of a header. Only signed requests may override: else a
// link could turn a public text into a web page.
func (c *call) checkOverrides() error {
	for i := range overrides {
		value, sent := c.params.lookup(overrides[i].param)
		if sent && c.anonymous() {
			return refuse("InvalidRequest", "Without a signature the parameter "+overrides[i].param+
				" cannot be used: sign the link.")
		}
		if strings.ContainsFunc(value, func(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f }) {
			return invalidArgument(overrides[i].param, printable(value),
				"The value holds a control character.")
		}
	}
	return nil
}
