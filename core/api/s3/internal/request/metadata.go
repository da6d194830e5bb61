package request

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"granary/core/api/s3/internal/s3err"
	"granary/core/s3/auth"
	"granary/core/s3/website"
	"granary/core/store/object"
)

// storedHeaderNames lists the canonical names of the standard headers that are stored with an object, in
// storage order.
var storedHeaderNames = [...]string{
	"Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language", "Content-Type", "Expires",
	object.HeaderClass,
	HeaderRedirect,
}

const (
	metaPrefix = "X-Amz-Meta-"
	// HeaderRedirect holds the URL to which static website hosting redirects requests for the object.
	HeaderRedirect = "X-Amz-Website-Redirect-Location"
)

// ExtractStoredHeaders returns the headers to store with an object: standard headers first, then user metadata
// sorted by name. Repeated values are joined with commas.
func ExtractStoredHeaders(fields http.Header) ([]object.Header, error) {
	var out []object.Header
	size := 0
	for _, name := range storedHeaderNames {
		value := strings.Join(fields[name], ",")
		if name == "Content-Encoding" && value != "" {
			value = auth.StripChunkedEncoding(value)
		}
		if value == "" || (name == object.HeaderClass && value == object.ClassStandard) {
			continue
		}
		if name == HeaderRedirect {
			if err := CheckRedirectLocation(value); err != nil {
				return nil, err
			}
		}
		size += len(name) + len(value)
		out = append(out, object.Header{Name: name, Value: value})
	}
	if size > storedHeadersMax {
		return nil, s3err.New("RequestHeaderSectionTooLarge",
			"The headers to be stored with the object are too large.").
			AddDetail("MaxSizeAllowed", strconv.Itoa(storedHeadersMax))
	}

	// User metadata has a limit of its own, which does not count the prefix.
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
		return nil, s3err.New("MetadataTooLarge", "").AddDetail("Size", strconv.Itoa(meta)).
			AddDetail("MaxSizeAllowed", strconv.Itoa(object.MetaMax))
	}
	slices.SortFunc(out[standard:], func(a, b object.Header) int { return strings.Compare(a.Name, b.Name) })
	return out, nil
}

// CheckRedirectLocation validates the value of HeaderRedirect, which may be empty.
func CheckRedirectLocation(value string) error {
	if err := website.CheckRedirectLocation(value); err != nil && value != "" {
		return s3err.Wrap("InvalidRedirectLocation", s3err.Sentence(err.Error()), err)
	}
	return nil
}
