package s3

import (
	"crypto/md5"
	"encoding/base64"
	"net/http"
	"net/netip"

	"granary/core/s3/ssec"
)

// Name prefixes of the three SSE-C headers, for the object and for the copy source.
const (
	customerHeader       = "X-Amz-Server-Side-Encryption-Customer-"
	sourceCustomerHeader = "X-Amz-Copy-Source-Server-Side-Encryption-Customer-"
)

// readSSECKeys parses the request's SSE-C keys, and echoes the algorithm and key MD5 of the object's key in
// the response.
func (c *request) readSSECKeys() (err error) {
	if c.sourceSSEC, err = c.parseSSECKey(sourceCustomerHeader); err != nil {
		return err
	}
	if c.ssec, err = c.parseSSECKey(customerHeader); c.ssec != nil {
		c.setHeader(customerHeader+"Algorithm", "AES256")
		c.setHeader(customerHeader+"Key-Md5", c.headers.Get(customerHeader+"Key-Md5"))
	}
	return err
}

// parseSSECKey parses the SSE-C headers with the given prefix. It returns nil if they are absent.
//
// Source: "Specifying server-side encryption with customer-provided keys" in the S3 user guide.
func (c *request) parseSSECKey(prefix string) (*ssec.Key, error) {
	algorithm, key := c.headers.Get(prefix+"Algorithm"), c.headers.Get(prefix+"Key")
	sum := c.headers.Get(prefix + "Key-Md5")
	bad := func(code, message string) (*ssec.Key, error) {
		return nil, newError(code, message).addDetail("ArgumentName", "x-amz-server-side-encryption")
	}
	const must = "Requests specifying Server Side Encryption with Customer provided keys must "
	secret, err := base64.StdEncoding.DecodeString(key)
	got := md5.Sum(secret)
	switch {
	case algorithm == "" && key == "" && sum == "":
		return nil, nil
	case !isSecureConnection(c.http):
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
	return r.TLS != nil || err == nil && from.Addr().Unmap().IsLoopback()
}
