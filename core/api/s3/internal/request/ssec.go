package request

import (
	"crypto/md5"
	"encoding/base64"
	"net/http"
	"net/netip"

	"granary/core/api/s3/internal/s3err"
	"granary/core/s3/ssec"
)

// SSECHeaders holds the canonical names of the three headers that carry an SSE-C key.
type SSECHeaders struct{ Algorithm, Key, KeyMD5 string }

// The SSE-C headers of the object and of the copy source.
var (
	ObjectSSECHeaders = ssecHeadersWithPrefix("X-Amz-Server-Side-Encryption-Customer-")
	SourceSSECHeaders = ssecHeadersWithPrefix("X-Amz-Copy-Source-Server-Side-Encryption-Customer-")
)

func ssecHeadersWithPrefix(prefix string) SSECHeaders {
	return SSECHeaders{Algorithm: prefix + "Algorithm", Key: prefix + "Key", KeyMD5: prefix + "Key-Md5"}
}

// ParseSSECKey parses the given SSE-C headers. It returns nil if they are absent.
//
// Source: "Specifying server-side encryption with customer-provided keys" in the S3 user guide.
func (r *Request) ParseSSECKey(names SSECHeaders) (*ssec.Key, error) {
	// Every request comes here, and Header.Get would spend most of its time on checking the long names.
	get := func(name string) string {
		if values := r.Headers[name]; len(values) > 0 {
			return values[0]
		}
		return ""
	}
	algorithm := get(names.Algorithm)
	key := get(names.Key)
	sum := get(names.KeyMD5)
	if algorithm == "" && key == "" && sum == "" {
		return nil, nil
	}

	bad := func(code, message string) (*ssec.Key, error) {
		return nil, s3err.New(code, message).AddDetail("ArgumentName", "x-amz-server-side-encryption")
	}
	const must = "Requests specifying Server Side Encryption with Customer provided keys must "

	secret, err := base64.StdEncoding.DecodeString(key)
	got := md5.Sum(secret)
	switch {
	case !isSecureConnection(r.HTTP):
		return bad("InvalidRequest", must+"be made over a secure connection: use https.")
	case algorithm == "":
		return bad("InvalidArgument", must+"provide a valid encryption algorithm.")
	case algorithm != "AES256":
		return bad("InvalidEncryptionAlgorithmError", "")
	case key == "":
		return bad("InvalidArgument", must+"provide an appropriate secret key.")
	case sum == "":
		return bad("InvalidArgument", must+"provide the client calculated MD5 of the secret key.")
	case err != nil || len(secret) != ssec.KeySize:
		return bad("InvalidArgument", "The secret key was invalid for the specified algorithm: "+
			"it must be 256 bits in base64.")
	case base64.StdEncoding.EncodeToString(got[:]) != sum:
		return bad("InvalidArgument", "The calculated MD5 hash of the key did not match the hash that was provided.")
	}
	return ssec.NewKey([ssec.KeySize]byte(secret)), nil
}

// isSecureConnection reports whether the request arrived over TLS or from the loopback interface.
func isSecureConnection(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	isFromLoopback := err == nil && from.Addr().Unmap().IsLoopback()
	return r.TLS != nil || isFromLoopback
}
