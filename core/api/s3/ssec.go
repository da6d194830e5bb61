package s3

import (
	"crypto/md5"
	"encoding/base64"
	"net/http"
	"net/netip"

	"granary/core/s3/ssec"
)

// Prefixes of the three headers of a customer's key: for the object, and for a copy's source.
const (
	customerHeader       = "X-Amz-Server-Side-Encryption-Customer-"
	sourceCustomerHeader = "X-Amz-Copy-Source-Server-Side-Encryption-Customer-"
)

// readKeys reads the customer's keys of the request, and names the object's one in the answer.
func (c *call) readKeys() (err error) {
	if c.sourceSSEC, err = c.customerKey(sourceCustomerHeader); err != nil {
		return err
	}
	if c.ssec, err = c.customerKey(customerHeader); c.ssec != nil {
		c.set(customerHeader+"Algorithm", "AES256")
		c.set(customerHeader+"Key-Md5", c.fields.Get(customerHeader+"Key-Md5"))
	}
	return err
}

// customerKey reads one customer's key, nil if there is none.
//
// Source: "Specifying server-side encryption with customer-provided keys" in the S3 user guide.
func (c *call) customerKey(prefix string) (*ssec.Key, error) {
	algorithm, key := c.fields.Get(prefix+"Algorithm"), c.fields.Get(prefix+"Key")
	sum := c.fields.Get(prefix + "Key-Md5")
	bad := func(code, message string) (*ssec.Key, error) {
		return nil, refuse(code, message).with("ArgumentName", "x-amz-server-side-encryption")
	}
	const must = "Requests specifying Server Side Encryption with Customer provided keys must "
	secret, err := base64.StdEncoding.DecodeString(key)
	got := md5.Sum(secret)
	switch {
	case algorithm == "" && key == "" && sum == "":
		return nil, nil
	case !secure(c.http):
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
		return bad("InvalidArgument",
			"The calculated MD5 hash of the key did not match the hash that was provided.")
	}
	return ssec.New([ssec.KeySize]byte(secret)), nil
}

// secure reports whether the request came over an encrypted connection, or from this machine.
func secure(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	return r.TLS != nil || err == nil && from.Addr().Unmap().IsLoopback()
}
