package auth

import (
	"net/http"
	"strconv"
	"strings"
)

// Request holds the parts of an HTTP request that a signature may cover, exactly as received.
//
// Header uses canonical names ("X-Amz-Date"), so an http.Header can be assigned to it. The package reads it
// without locking, and modifies it only in [Signer.Sign].
type Request struct {
	Method string
	// Path is the path of the request line up to '?', still escaped. Empty means "/".
	Path string
	// Query is the part of the request target after '?', still escaped. It may be empty.
	Query string
	// Host is the Host header or the :authority of HTTP/2.
	Host string
	// HostBucket is the lower-case bucket name of a virtual-hosted-style request, and empty for path style.
	// Only Signature Version 2 needs it.
	HostBucket string
	Header     map[string][]string
	// ContentLength is the body's length on the wire in bytes, or -1 if unknown. HTTP servers remove this
	// header from the map, but the client may have signed it.
	ContentLength int64
	// TransferEncoding is the Transfer-Encoding header, which HTTP servers remove from the map. It is usually
	// nil.
	TransferEncoding []string
	// PayloadHash, if not empty, is the hexadecimal SHA-256 of the body as received. [Verifier.Verify] then uses
	// it in place of x-amz-content-sha256, which clients send only to S3.
	PayloadHash string
}

// NewRequest returns the parts of r. path and query are those of its request line. The result shares r's
// headers.
func NewRequest(r *http.Request, path, query string) Request {
	return Request{
		Method:           r.Method,
		Path:             path,
		Query:            query,
		Host:             r.Host,
		Header:           r.Header,
		ContentLength:    r.ContentLength,
		TransferEncoding: r.TransferEncoding,
	}
}

// firstHeader returns the first value of a header and the number of its values. name must be in canonical
// case.
func (r *Request) firstHeader(name string) (value string, n int) {
	vv := r.Header[name]
	if len(vv) == 0 {
		return "", 0
	}
	return vv[0], len(vv)
}

// singleHeader returns the value of a header, or "" if it is absent. It fails if the header is repeated.
func (r *Request) singleHeader(name string) (string, error) {
	value, n := r.firstHeader(name)
	if n > 1 {
		return "", verifyError(ErrMalformedAuthorization, name, "the header must not be repeated")
	}
	return value, nil
}

// signedValues returns the values of a header given its lower-case name, including headers that HTTP servers
// remove from the map. It returns none if the request has no such header.
func (r *Request) signedValues(lower string) []string {
	if lower == "host" { // verify the host that routes the request, not a value in the map
		if r.Host == "" {
			return nil
		}
		return []string{r.Host}
	}

	switch values := http.Header(r.Header).Values(lower); {
	case len(values) > 0:
		return values
	case lower == "content-length" && r.ContentLength >= 0:
		return []string{strconv.FormatInt(r.ContentLength, 10)}
	case lower == "expect":
		return []string{"100-continue"}
	case lower == "transfer-encoding":
		return r.TransferEncoding
	}
	return nil
}

// IsAmzHeader reports whether name starts with x-amz-. Such headers must be signed.
func IsAmzHeader(name string) bool {
	const prefix = "x-amz-"
	return len(name) >= len(prefix) && strings.EqualFold(name[:len(prefix)], prefix)
}
